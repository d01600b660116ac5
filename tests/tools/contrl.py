"""Answers an EDIFACT interchange with pydifact: contrl.py ORDERS ANSWER. Every third message is rejected.

Prints the interchange's control reference, and then the reference of each rejected message.
"""

import sys
import warnings
from pathlib import Path

from pydifact.control.characters import Characters
from pydifact.segmentcollection import Interchange
from pydifact.segments import Segment
from pydifact.serializer import Serializer

# pydifact warns of each segment for which it has no schema.
warnings.simplefilter("ignore")

orders = Interchange.from_str(Path(sys.argv[1]).read_text())
print(orders.control_reference)
# The names contain service characters, which pydifact releases.
body = [Segment("UCI", orders.control_reference, "A*L~D!", "B>IRCH", "7")]
for number, message in enumerate(orders.get_messages(), 1):
    rejected = number % 3 == 0
    body.append(Segment("UCM", message.reference_number, ["ORDERS", "D", "96A", "UN"], "4" if rejected else "7"))
    if rejected:
        body.append(Segment("UCS", "5", "13"))
        print(message.reference_number)
segments = [
    Segment("UNB", ["UNOB", "3"], "B>IRCH", "A*L~D!", ["260302", "0830"], "1"),
    Segment("UNH", "1", ["CONTRL", "D", "3", "UN"]),
    *body,
    Segment("UNT", str(len(body) + 2), "1"),
    Segment("UNZ", "1", "1"),
]
Path(sys.argv[2]).write_text(Serializer(Characters.from_str("UNA>*.! ~")).serialize(segments, break_lines=True))
