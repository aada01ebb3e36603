"""Hide a row's values in the message of a SQL error. Keep the statement, tables and columns.

`***` replaces these:

- The parameters that SQLAlchemy lists, and the argument that asyncpg cannot convert.
- PostgreSQL's failing row and key, the value that it cannot convert, and its excerpts of COPY's
  data, of JSON and of a statement's parameters.
- PostgreSQL's excerpt of a statement that has a string. psycopg2 and Django put the values there.
- MySQL's duplicate or incorrect value.

The text can be a traceback, a command's output, a `repr`, or a message that was joined into one
line or cut short. The servers do not escape a value, so it can contain a line break or whatever
closes it. A value therefore extends to the last possible end before the next part of the message.
"""

import re
from typing import Final

_GAP: Final = r"(?:[\s|]|\\n){1,40}"  # an exception group prefixes each line with a bar
_NEXT_PART: Final = (
    rf"{_GAP}(?:\[SQL: |\(Background on |(?:DETAIL|HINT|CONTEXT): |LINE \d+: )"
    rf"|{_GAP}(?:The above exception|During handling of|Traceback \(|\+-+)"
    r"|; (?:caused by|while handling) "
)
_CHARACTER: Final = rf"(?:(?!{_NEXT_PART})(?s:.))"  # of the same part
_IN_LINE: Final = rf"(?:(?!{_NEXT_PART}).)"
_END: Final = rf"""(?:[ \t]*$|\r?\n|['"]\)|{_NEXT_PART})"""  # of a line, a `repr` or a part
_CARET: Final = r"(?:[\s|]|\\n){1,200}\^"  # below an excerpt
_QUOTE_END: Final = rf'"{_END}'


def _between(start: str, end: str) -> str:
    """Return the pattern of a value. If its end is missing, it is the rest of the part."""
    return rf"({start})(?!\*\*\*(?:{end}))(?:{_CHARACTER}*(?={end})|{_CHARACTER}+)"


# The group of each pattern precedes the value.
_VALUES: Final = (
    _between(r"\[parameters: ", rf"\]{_END}"),
    _between(r"Failing row contains \(", rf"\)\.{_END}"),
    # Key (email)=(VALUE) already exists.
    _between(
        rf"DETAIL: {_IN_LINE}{{0,300}}?\)(?:=| = )\(",
        rf'\)(?: already exists| is duplicated| is [a-z ]+ table "[^"\n]+")?\.{_END}',
    ),
    # A failing row in another language
    rf"(DETAIL: [^()\n]{{1,60}} \()(?![^()\n]*\)(?:=| = )\()(?={_CHARACTER}*, )"
    rf"{_CHARACTER}*(?=\)\.{_END})",
    _between(
        r"(?:invalid (?:input syntax|input value|\w+ value)|malformed \w+ literal|out of range)"
        r'(?: for (?:type|enum) [^:\n]{1,130})?: "',
        _QUOTE_END,
    ),
    r'(")[^"\n]{1,1000}(?=" is out of range for type )',
    _between(r'DETAIL: +(?:Token|Expected [^\n]{1,40}?, but found) "', rf'"[a-z ]*\.{_END}'),
    _between(r'COPY [^\n,]{1,130}, line \d+(?:, column [^\n:]{1,63})?: "', _QUOTE_END),
    _between(r"portal (?:\S+ )?(?:with )?parameters?:? \$\d+ = (?=')", _END),
    rf"(JSON data, line \d+: ){_IN_LINE}+",
    rf"(invalid input for query argument \$\d+[^:\n]{{0,60}}: ){_IN_LINE}+",
    rf"(LINE \d+: )(?=(?:(?!{_CARET}).){{0,200}}').{{1,200}}?(?={_CARET})",
    _between(r"Duplicate entry '", "' for key "),
    _between(r"Incorrect \w+ value: '", "' for column "),
)
_SIGN: Final = re.compile(  # each match has one
    r"""\[parameters: |DETAIL: |Failing row|invalid input|(?:value|literal): ["']|portal """
    r"""|out of range(?::| for)|, line \d+(?::|, column)|LINE \d|Duplicate entry"""
)


def redact_row_values(text: str) -> str:
    """Replace the values that a SQL error quotes with `***`."""
    if _SIGN.search(text):
        for pattern in _VALUES:
            text = re.sub(pattern, r"\1***", text)
    return text
