"""Adapts the manual to mkdocs. The navigation is that of docs/README.md, so a new page needs only its link there."""

import json
import os
import re
from pathlib import Path
from typing import Any

DOCS = Path(__file__).resolve().parents[2] / "docs"
LINK = re.compile(r"\[([^\]]*)\]\(([^)#:\s]+)(#[^)]*)?\)")
# With the lines that continue it, or with its here-document.
COMMAND = re.compile(
    r"(^|(?<=<code>)|(?<=console\">))(\w+[#$] )(.*&lt;&lt;'?EOF'?\n(?s:.*?)^EOF$|(?:.*\\\n)*.*)", re.MULTILINE
)
# In escaped YAML: a comment, a quoted string, or a key.
YAML_PART = re.compile(
    r"(?P<comment>(?<!\S)# .*)|(?P<string>&quot;.*?&quot;)|(?P<key>(?<![^\s{\[,])[\w./-]+(?=:(?: |$)))", re.MULTILINE
)


def linked_pages(text: str, folder: str = "") -> list[str]:
    targets = (os.path.normpath(os.path.join(folder, target)) for _, target, part in LINK.findall(text) if not part)
    return [target for target in targets if target.endswith(".md")]


def subpages(page: str) -> set[str]:
    """NAME.md brings the pages NAME-*.md, and a README.md brings the rest of its folder."""
    path = DOCS / page
    parts = [other for other in path.parent.glob("*-*.md") if other.with_stem(other.stem.split("-")[0]).exists()]
    if path.name == "README.md":
        found = set(path.parent.glob("*.md")) - set(parts)
    else:
        found = {other for other in parts if other.stem.split("-")[0] == path.stem}
    return {str(other.relative_to(DOCS)) for other in found}


def navigation() -> list[Any]:
    """A section for each heading of the index, and a group for each row of its tables."""
    index = (DOCS / "README.md").read_text(encoding="utf-8")
    listed = set(linked_pages(index))

    def pages(text: str) -> list[str]:
        found = []
        for page in linked_pages(text):
            found.append(page)
            found += sorted(subpages(page) - listed, key=os.path.splitext)
        return found

    sections: list[Any] = [{"Contents": "README.md"}]
    for section in index.split("\n## ")[1:]:
        title, text = section.split("\n", 1)
        rows = re.findall(r"^\| (.+?) \| (.*\]\(.*) \|$", text, re.MULTILINE)
        sections.append({title: [{topic: pages(row)} for topic, row in rows] or pages(text)})
    return sections


def anchor(heading: str, separator: str) -> str:
    """As GitHub makes it, so that a link works in both places."""
    return re.sub(r"[^\w\- ]", "", heading.lower()).replace(" ", separator)


def on_config(config: Any) -> None:
    config["nav"] = navigation()
    config["mdx_configs"]["toc"] = {"slugify": anchor, "permalink": "#"}


def on_page_markdown(markdown: str, page: Any, **_: Any) -> str:
    """The site lacks the sources, so a link to one keeps only its text."""
    folder = (DOCS / page.file.src_path).parent
    return LINK.sub(lambda link: link[0] if (folder / link[2]).resolve().is_relative_to(DOCS) else link[1], markdown)


def highlight_yaml(block: re.Match[str]) -> str:
    return YAML_PART.sub(lambda part: f'<span class="{part.lastgroup}">{part[0]}</span>', block[0])


def on_page_content(html: str, **_: Any) -> str:
    """Highlight YAML, and set commands off from their output."""
    html = re.sub(r'(?<=<code class="language-yaml">).*?(?=</code>)', highlight_yaml, html, flags=re.DOTALL)
    marked = r'\1<span class="prompt">\2</span><kbd>\3</kbd>'
    return re.sub(r"<pre>.*?(?=</code></pre>)", lambda block: COMMAND.sub(marked, block[0]), html, flags=re.DOTALL)


def add_names(entries: list[dict[str, str]]) -> None:
    """The search also finds a page or section by the texts of the index's links to it."""
    for text, target, part in LINK.findall((DOCS / "README.md").read_text(encoding="utf-8")):
        page = re.sub(r"\.md$", ".html", target.replace("README.md", "index.md"))
        sections = (entry for entry in entries if entry["location"].startswith(f"{page}#"))
        if entry := next((entry for entry in sections if not part or entry["location"] == page + part), None):
            entry["names"] = f"{entry.get('names', '')} {text}"


def on_post_build(config: Any) -> None:
    """A page that was opened from a file may load scripts, but no data."""
    site = Path(config["site_dir"])
    index = site / "search/search_index.json"
    content = json.loads(index.read_bytes())
    add_names(content["docs"])
    (site / "search/index.js").write_text(f"window.searchIndex = {json.dumps(content)};\n", encoding="utf-8")
    for unused in (index, *site.glob("sitemap.xml*")):
        unused.unlink()
