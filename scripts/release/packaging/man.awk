# Turns the output of `peer [COMMAND] --help` into a man page. The variables `name` and `version` make its title.
{ gsub(/\\/, "\\e"); gsub(/-/, "\\-") }

NR == 1 { printf ".TH %s 1 \"\" \"peer %s\"\n.SH NAME\n%s \\- %s\n", toupper(name), version, name, $0; next }
/^ *$/ { next }
sub(/^Usage: /, "") { print ".SH SYNOPSIS\n" $0; next }
sub(/^Examples?: /, "") { print ".SH EXAMPLES\n" $0; next }
/^[A-Z][a-z]+( [a-z]+)*:$/ && NF <= 5 { sub(/:/, ""); print ".SH " toupper($0); next }
/^[^ ]/ { print ".PP\n\\&" $0; next }
# A deeply indented line continues the entry above it.
sub(/^        +/, "") { print ".br\n\\&" $0; next }
# Any other line is a flag or a command, perhaps with its description after two spaces.
{ sub(/^ +/, ""); sub(/  +/, "\n"); print ".TP\n.B " $0 }

END { print ".SH SEE ALSO\n" (name == "peer" ? "peer\\-COMMAND(1)" : "peer(1)") ", /etc/peer/cluster.toml, /usr/share/doc/peer" }
