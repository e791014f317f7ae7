"""Prints tables.txt from the Unicode data that comes with Python."""

import itertools
import sys
import textwrap
import unicodedata

HEADER = f"""\
# Canonical equivalences of Unicode {unicodedata.unidata_version}, written by `python3 tables.py > tables.txt`.
# All numbers are hexadecimal.
#
#   A=B+C      A decomposes into B and C, which NFC composes again.
#   A>B+C      A decomposes into one or two characters, and is never composed.
#   A-B:CLASS  The marks from A to B have this combining class."""

entries = []
characters = [chr(point) for point in range(sys.maxunicode + 1)]
for character in characters:
    parts = unicodedata.decomposition(character).split()
    is_hangul = "\uac00" <= character <= "\ud7a3"
    if parts and not parts[0].startswith("<") and not is_hangul:
        sign = "=" if unicodedata.is_normalized("NFC", character) else ">"
        entries.append(f"{ord(character):X}{sign}" + "+".join(part.lstrip("0") for part in parts))
for combining_class, group in itertools.groupby(characters, unicodedata.combining):
    if combining_class:
        marks = list(group)
        entries.append(f"{ord(marks[0]):X}-{ord(marks[-1]):X}:{combining_class:X}")

print(HEADER)
print(textwrap.fill(" ".join(entries), 100, break_on_hyphens=False))
