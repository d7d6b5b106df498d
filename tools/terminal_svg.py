"""Render the text on standard input as an SVG image of a terminal.

hasys demo | python tools/terminal_svg.py docs/images/demo.svg
"""

import re
import sys
from pathlib import Path

from rich.console import Console
from rich.text import Text

COLUMNS = 136
"""The width of the terminal. Longer lines are wrapped."""
HIGHLIGHTS = (
    (re.compile(r"powering off.*"), "bold red"),
    (re.compile(r"took over;.*|switchover:.*|no two machines.*"), "bold green"),
    (re.compile(r"^ *\d+\.\d s"), "dim"),
)


def main() -> None:
    """Read standard input, highlight the important parts, and write the SVG to the file named by the argument."""
    target = Path(sys.argv[1])
    console = Console(record=True, width=COLUMNS, file=sys.stderr, force_terminal=False)
    console.print(Text("$ sudo make demo", style="bold"))
    for line in sys.stdin.read().splitlines():
        text = Text(line)
        for pattern, style in HIGHLIGHTS:
            for match in pattern.finditer(line):
                text.stylize(style, *match.span())
        console.print(text)
    svg = console.export_svg(title="hasys demo")
    svg = re.sub(r"@font-face \{.*?\}\s*", "", svg, flags=re.S)  # the image must not load remote fonts
    target.write_text(re.sub(r"[ \t]+$", "", svg, flags=re.M), "utf-8")


if __name__ == "__main__":
    main()
