"""An mdBook preprocessor that makes links written for the repository work in the built site.

A linked file outside docs/ becomes a page under repository/, and a linked folder becomes its README or a list of its files.
A link to a README.md is redirected to index.md, the name that mdBook gives to that page. Links to missing files are left for the link checker.
"""

import json
import os
import re
import sys
from pathlib import Path

DOCS = Path("docs")
# Matches code as well as link targets, so that a link inside code is not rewritten.
CODE_OR_LINK = re.compile(r"^```.*?^```|`[^`\n]*`|(?<=\]\()(?P<path>[^\s()#:]+)(?=[#)])", re.M | re.S)


def site_path(file):
    """Returns the path of a file or folder of the repository within the site."""
    is_page = file.suffix == ".md"
    if file.name == "README.md":
        file = file.with_name("index.md")
    if DOCS in file.parents and not file.is_dir():
        return file.relative_to(DOCS)
    return "repository" / (file if is_page else Path(f"{file}.md"))


def rewrite_links(text, file, extra_files):
    """Rewrites the links in the page for `file`, and appends the targets that need a generated page to `extra_files`."""

    def rewrite(match):
        if not match["path"]:
            return match[0]
        target = Path(os.path.normpath(file.parent / match["path"]))
        if not target.exists():
            return match[0]
        if (target / "README.md").exists():
            target /= "README.md"
        if site_path(target).parts[0] == "repository" and target not in extra_files:
            extra_files.append(target)
        return os.path.relpath(site_path(target), site_path(file).parent)

    return CODE_OR_LINK.sub(rewrite, text)


def as_markdown(file):
    if file.is_dir():
        entries = "".join(f"- [{entry.name}]({file.name}/{entry.name})\n" for entry in sorted(file.iterdir()))
        return f"# {file}/\n\n{entries}"
    text = file.read_text(encoding="utf-8")
    return text if file.suffix == ".md" else f"# {file}\n\n```{file.suffix[1:]}\n{text.rstrip()}\n```\n"


def chapters(items):
    for item in items:
        if "Chapter" in item:
            yield item["Chapter"]
            yield from chapters(item["Chapter"]["sub_items"])


def new_chapter(name, content, path, sub_items):
    return {"Chapter": {"name": name, "content": content, "path": path, "sub_items": sub_items, "parent_names": []}}


def main():
    _, book = json.load(sys.stdin)
    extra_files, extra_pages = [], {}
    for chapter in chapters(book["items"]):
        if chapter["path"]:
            chapter["content"] = rewrite_links(chapter["content"], DOCS / chapter["path"], extra_files)
    # The list grows during the loop, because these pages have links too.
    for file in extra_files:
        content = rewrite_links(as_markdown(file), file, extra_files)
        extra_pages[str(file)] = new_chapter(str(file), content, str(site_path(file)), [])
    pages = [page for _, page in sorted(extra_pages.items())]
    book["items"] += ["Separator", new_chapter("Files from the repository", "", None, pages)]
    json.dump(book, sys.stdout)


# mdBook first calls `supports RENDERER`, and takes exit code 0 as yes.
if sys.argv[1:2] != ["supports"]:
    main()
