"""Reads a Parquet file with pyarrow, and prints its types, its number of row groups and its columns as JSON."""

import json
import sys

from pyarrow import parquet

file = parquet.ParquetFile(sys.argv[1])
table = file.read()
table.validate(full=True)
read = {
    "types": [str(field.type) for field in table.schema],
    "groups": file.num_row_groups,
    "columns": table.to_pydict(),
}
json.dump(read, sys.stdout, default=lambda value: value.hex() if isinstance(value, bytes) else value.isoformat())
