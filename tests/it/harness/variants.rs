//! Tests that run once for each kind of task, place of the client, or released version.
//!
//! Each macro takes names of functions with one argument. Those after `long:` belong to `make test-long`.

/// Declares the module of one variant.
macro_rules! variant {
    ($module:ident, $value:expr, $needs:tt, [$($test:ident)*], [$($long:ident)*]) => {
        mod $module {
            $(#[test]
            fn $test() {
                $crate::harness::require! $needs;
                super::$test($value);
            })*

            mod long {
                $(#[test]
                fn $long() {
                    $crate::harness::require! $needs;
                    super::super::$long($value);
                })*
            }
        }
    };
}

/// For functions that take a [`Kind`](super::gateway::Kind).
macro_rules! for_each_kind {
    (@ $module:ident, $kind:ident, $($lists:tt),+) => {
        $crate::harness::variant!(
            $module,
            $crate::harness::gateway::Kind::$kind,
            ($crate::harness::Root, $crate::harness::programs::programs()),
            $($lists),+
        );
    };
    (long: $($long:ident),+) => { $crate::harness::for_each_kind!(; long: $($long),+); };
    ($($test:ident),* $(,)? $(; long: $($long:ident),+)?) => {
        $crate::harness::for_each_kind!(@ containers, Container, [$($test)*], [$($($long)+)?]);
        $crate::harness::for_each_kind!(@ wasm, Wasm, [$($test)*], [$($($long)+)?]);
    };
}

/// For functions that take a [`Place`](super::place::Place). The remote variants are all long.
macro_rules! for_each_place {
    (@ $module:ident, $place:ident, $($lists:tt),+) => {
        $crate::harness::variant!(
            $module,
            $crate::harness::place::Place::$place,
            ($crate::harness::Root),
            $($lists),+
        );
    };
    ($($test:ident),* $(,)? $(; long: $($long:ident),+)?) => {
        $crate::harness::for_each_place!(@ local, Local, [$($test)*], [$($($long)+)?]);
        $crate::harness::for_each_place!(@ remote, Remote, [], [$($test)* $($($long)+)?]);
    };
}

/// For functions that take a [`Version`](super::Version). `make test` runs the long ones too, but only
/// with the last release. A function that needs no data roots follows `has_binary:`.
macro_rules! for_each_release {
    (@ $module:ident, $version:ident, $has:ident, $tests:tt, $long:tt) => {
        $crate::harness::variant!(
            $module,
            $crate::harness::Version::$version,
            (
                $crate::harness::Version::$version.$has(),
                $crate::harness::Root,
                $crate::harness::Prerequisite::Program("zstd")
            ),
            $tests,
            $long
        );
    };
    (@ $has:ident, [$($test:ident)*], [$($long:ident)*]) => {
        $crate::harness::for_each_release!(@ v0_1, V0_1, $has, [$($test)*], [$($long)*]);
        $crate::harness::for_each_release!(@ v0_2, V0_2, $has, [$($test)*], [$($long)*]);
        $crate::harness::for_each_release!(@ v0_3, V0_3, $has, [$($test)*], [$($long)*]);
        $crate::harness::for_each_release!(@ v0_4, V0_4, $has, [$($test)* $($long)*], []);
    };
    (has_binary: long: $long:ident) => { $crate::harness::for_each_release!(@ has_binary, [], [$long]); };
    (long: $($long:ident),+) => { $crate::harness::for_each_release!(; long: $($long),+); };
    ($($test:ident),* $(,)? $(; long: $($long:ident),+)?) => {
        $crate::harness::for_each_release!(@ is_present, [$($test)*], [$($($long)+)?]);
    };
}

pub(crate) use {for_each_kind, for_each_place, for_each_release, variant};
