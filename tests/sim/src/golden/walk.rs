//! Positions of maps and arrays in MessagePack, for making a message of another version from one of
//! this version.
//!
//! Invariant: the bytes were written by this build, so they are complete. A map is a struct if its
//! keys begin with a small letter: variants, and the map keys in these tests, do not.

/// A map that is a struct.
#[derive(Debug)]
pub struct Struct {
    /// Positions of its head and of its first field.
    pub head: usize,
    body: usize,
    pub fields: Vec<Field>,
}

#[derive(Debug)]
pub struct Field {
    pub name: String,
    /// From its key to the end of its value.
    from: usize,
    to: usize,
}

/// Result of a walk.
#[derive(Default)]
struct Findings {
    structs: Vec<Struct>,
    /// Structs with field numbers: maps whose first key is 0.
    numbered: Vec<Struct>,
    arrays: Vec<(usize, usize, usize)>,
}

/// All structs, outer ones first.
pub fn structs(bytes: &[u8]) -> Vec<Struct> {
    let mut found = Findings::default();
    let end = value(bytes, 0, &mut found);
    assert_eq!(end, bytes.len());
    found.structs
}

fn number(bytes: &[u8], at: usize, width: usize) -> usize {
    bytes[at..at + width]
        .iter()
        .fold(0, |number, byte| number << 8 | usize::from(*byte))
}

/// Walks over one value; returns the position behind it.
fn value(bytes: &[u8], at: usize, found: &mut Findings) -> usize {
    match bytes[at] {
        0x00..=0x7f | 0xe0..=0xff | 0xc0 | 0xc2 | 0xc3 => at + 1,
        head @ 0x80..=0x8f => map(bytes, at, at + 1, usize::from(head & 15), found),
        0xde => map(bytes, at, at + 3, number(bytes, at + 1, 2), found),
        head @ 0x90..=0x9f => array(bytes, at, at + 1, usize::from(head & 15), found),
        0xdc => array(bytes, at, at + 3, number(bytes, at + 1, 2), found),
        head @ 0xa0..=0xbf => at + 1 + usize::from(head & 31),
        0xc4 | 0xd9 => at + 2 + number(bytes, at + 1, 1),
        0xc5 | 0xda => at + 3 + number(bytes, at + 1, 2),
        0xcc | 0xd0 => at + 2,
        0xcd | 0xd1 => at + 3,
        0xce | 0xd2 | 0xca => at + 5,
        0xcf | 0xd3 | 0xcb => at + 9,
        other => panic!("{other:#x} at {at} is nothing that is written here"),
    }
}

fn array(bytes: &[u8], head: usize, body: usize, length: usize, found: &mut Findings) -> usize {
    let index = found.arrays.len();
    found.arrays.push((head, body, 0));
    let end = (0..length).fold(body, |at, _| value(bytes, at, found));
    found.arrays[index].2 = end;
    end
}

fn map(bytes: &[u8], head: usize, body: usize, length: usize, found: &mut Findings) -> usize {
    let mut fields = Vec::new();
    let index = found.structs.len();
    let mut at = body;
    for _ in 0..length {
        let key = value(bytes, at, &mut Findings::default());
        let name = if bytes[at] & 0xe0 == 0xa0 {
            String::from_utf8_lossy(&bytes[at + 1..key]).into_owned()
        } else {
            String::new()
        };
        let to = value(bytes, key, found);
        fields.push(Field { name, from: at, to });
        at = to;
    }
    if fields.iter().all(|field| {
        field
            .name
            .starts_with(|first: char| first.is_ascii_lowercase())
    }) && !fields.is_empty()
    {
        found.structs.insert(index, Struct { head, body, fields });
    } else if length > 0 && bytes[body] == 0 {
        found.numbered.push(Struct { head, body, fields });
    }
    at
}

fn map_head(length: usize) -> Vec<u8> {
    if length < 16 {
        vec![0x80 | length as u8]
    } else {
        [&[0xde][..], &(length as u16).to_be_bytes()].concat()
    }
}

/// Adds an unknown field before the others.
pub fn with_field(bytes: &[u8], layout: &Struct) -> Vec<u8> {
    let more = rmp_serde::to_vec_named(&("of a later version", vec![(1, "x")])).unwrap();
    // The new pair is a key and a value; the head of the array around them is left out.
    with_pair(bytes, layout, &more[1..])
}

/// Returns a copy for each numbered struct, in which that struct also has this field.
pub fn with_field_number(bytes: &[u8], number: u8) -> Vec<Vec<u8>> {
    let mut found = Findings::default();
    value(bytes, 0, &mut found);
    let longer = |layout| with_pair(bytes, layout, &[number, 1]);
    found.numbered.iter().map(longer).collect()
}

fn with_pair(bytes: &[u8], layout: &Struct, pair: &[u8]) -> Vec<u8> {
    [
        &bytes[..layout.head],
        &map_head(layout.fields.len() + 1),
        pair,
        &bytes[layout.body..],
    ]
    .concat()
}

/// Removes a field.
pub fn without_field(bytes: &[u8], layout: &Struct, number: usize) -> Vec<u8> {
    let field = &layout.fields[number];
    [
        &bytes[..layout.head],
        &map_head(layout.fields.len() - 1),
        &bytes[layout.body..field.from],
        &bytes[field.to..],
    ]
    .concat()
}

/// Makes each array longer by 0.5 at its end, which no optional field accepts, because nothing
/// stored is a fraction; returns the position of its head with the bytes.
pub fn longer_arrays(bytes: &[u8]) -> Vec<(usize, Vec<u8>)> {
    let mut found = Findings::default();
    value(bytes, 0, &mut found);
    let longer = |&(head, body, end): &(usize, usize, usize)| {
        let length = if body == head + 1 {
            usize::from(bytes[head] & 15)
        } else {
            number(bytes, head + 1, 2)
        } + 1;
        let new = if length < 16 {
            vec![0x90 | length as u8]
        } else {
            [&[0xdc][..], &(length as u16).to_be_bytes()].concat()
        };
        (
            head,
            [
                &bytes[..head],
                &new,
                &bytes[body..end],
                &[0xca, 0x3f, 0, 0, 0],
                &bytes[end..],
            ]
            .concat(),
        )
    };
    found.arrays.iter().map(longer).collect()
}
