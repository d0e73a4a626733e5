# Turns cargo-nextest's JUnit report into lines for the summary of scripts/stages.sh:
#   TIME SECONDS s  BINARY TEST
#   FAILED|FLAKY TEST: MESSAGE; repeat: COMMAND
# The variable `settings` has the environment of the run, for the command.

function attribute(name) {
  if (!match($0, " " name "=\"[^\"]*\"")) return ""
  return substr($0, RSTART + length(name) + 3, RLENGTH - length(name) - 4)
}

function unescaped(text) {
  gsub(/&quot;/, "\"", text)
  gsub(/&apos;/, "'", text)
  gsub(/&lt;/, "<", text)
  gsub(/&gt;/, ">", text)
  gsub(/&amp;/, "\\&", text)
  return text
}

function report() {
  if (verdict != "") {
    gsub(/[ \t]+/, " ", message)
    sub(/ $/, "", message)
    printf "%s %s: %s; repeat: %smake test TEST=%s\n", verdict, test, substr(unescaped(message), 1, 400), settings, test
  }
  verdict = ""
  wanted = 0
}

/^ *<testcase / {
  report()
  test = attribute("name")
  printf "TIME %5.0f s  %s %s\n", attribute("time"), attribute("classname"), test
}

# The first try of a test. The element's text is the panic: its location, then its message.
/^ *<(failure|flakyFailure|error|flakyError) / && verdict == "" {
  verdict = /^ *<flaky/ ? "FLAKY" : "FAILED"
  message = attribute("message")
  sub(/^thread .* panicked at /, "", message)
  if (message == "") message = attribute("type")
  wanted = /(\/>|<\/[a-zA-Z]+>)$/ ? 0 : 6
  next
}

wanted > 0 {
  is_last = sub(/<(\/?[a-zA-Z-]+)[ >].*/, "") || sub(/^(stack backtrace:|note: run with).*/, "")
  message = message " " $0
  wanted = is_last ? 0 : wanted - 1
}

END { report() }
