# Draws the rows of `scripts/bench` that compare wsw with Docker, as an SVG picture. Each row has two
# bars, and Docker's has the same length in all of them.
BEGIN { FS = " ?\\| ?"; width = 720; bar = 560; line = 58 }

$3 ~ / of Docker's \(/ {
  split($3, words, /[ ,()]+/) # VALUE UNIT RATIO of Docker's VALUE UNIT
  gsub(/`/, "", $2)
  names[++rows] = $2
  ratios[rows] = words[3]
  ours[rows] = words[1] " " words[2]
  theirs[rows] = words[6] " " words[7]
  if (words[3] + 0 > longest) longest = words[3] + 0
}

function draw(y, share, colour, label, size) {
  size = bar * share / (longest > 1 ? longest : 1)
  printf "<rect x=\"16\" y=\"%d\" width=\"%d\" height=\"13\" fill=\"%s\"/>", y, size, colour
  printf "<text x=\"%d\" y=\"%d\" font-size=\"12\">%s</text>\n", size + 22, y + 11, label
}

END {
  printf "<svg xmlns=\"http://www.w3.org/2000/svg\" viewBox=\"0 0 %d %d\" width=\"%d\" font-family=\"sans-serif\" font-size=\"13\">\n", width, rows * line + 40, width
  print "<rect width=\"100%\" height=\"100%\" fill=\"white\"/>"
  print "<text x=\"16\" y=\"22\" font-weight=\"bold\">wsw beside Docker: medians of one run, shorter is better</text>"
  for (row = 1; row <= rows; row++) {
    top = row * line - 10
    printf "<text x=\"16\" y=\"%d\">%s</text>\n", top, names[row]
    draw(top + 6, ratios[row], "#0072b2", "wsw " ours[row])
    draw(top + 21, 1, "#b0b0b0", "Docker " theirs[row])
  }
  print "</svg>"
}
