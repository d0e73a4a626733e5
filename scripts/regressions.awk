# Compares two versions by the rows of `scripts/bench`, each after `now | ` or `before | `.
# The figure of a row is its first number. More is better for rates, less for everything else.
BEGIN { FS = " \\| " }

match($3, /^[0-9.]+( (s|ms|KiB|MB))?/) {
  if (!($2 in units)) names[++rows] = $2
  split(substr($3, 1, RLENGTH), figure, " ")
  units[$2] = figure[2] == "" ? "" : " " figure[2]
  # Keeps the values sorted.
  for (at = ++counts[$1, $2]; at > 1 && values[$1, $2, at - 1] > figure[1] + 0; at--)
    values[$1, $2, at] = values[$1, $2, at - 1]
  values[$1, $2, at] = figure[1] + 0
}

function median(version, name) { return values[version, name, int((counts[version, name] + 1) / 2)] }

END {
  print "| what | now | last release | ratio | |\n|---|---|---|---|---|"
  for (row = 1; row <= rows; row++) {
    name = names[row]
    now = median("now", name)
    before = median("before", name)
    if (!now || !before) continue
    is_worse = name ~ /requests\/s/ ? now < 0.9 * before : now > 1.1 * before
    printf "| %s | %s%s | %s%s | %.2f | %s |\n", name, now, units[name], before, units[name], now / before, is_worse ? "**worse**" : ""
  }
}
