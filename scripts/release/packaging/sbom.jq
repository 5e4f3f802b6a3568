# Turns the lines "NAME vVERSION|LICENCE|" of `cargo tree` into a CycloneDX document. The first line is peer itself.
# The other crates of the workspace are part of it, and are omitted.
[
  inputs
  | select(test("^peer-\\S+ v\\S+ \\(/") | not)
  | capture("^(?<name>\\S+) v(?<version>[^ |]+)[^|]*\\|(?<licence>[^|]*)")
  | {
      type: "library",
      name,
      version,
      purl: "pkg:cargo/\(.name)@\(.version | @uri)",
      licenses: [.licence | select(. != "") | {expression: gsub(" */ *"; " OR ")}]
    }
]
| {
    bomFormat: "CycloneDX",
    specVersion: "1.5",
    version: 1,
    metadata: {component: (.[0] | .type = "application" | del(.purl))},
    components: (.[1:] | unique)
  }
