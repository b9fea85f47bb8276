"""Usage: python -m coord.sqldump LOGIN [DATABASE] > FILE

LOGIN is a JSON object of PyMySQL's arguments, and MYSQL_PWD has the password. Without a database,
the dump is a clone: all of a MariaDB server, with its accounts and its GTID position.
"""

import json
import os
import sys

from coord.sqldump.dump import dump
from coord.sqldump.session import DumpError, encode

if __name__ == "__main__":
    try:
        sys.stdout.buffer.writelines(map(encode, dump(json.loads(sys.argv[1]), *sys.argv[2:])))
        sys.stdout.buffer.flush()
    except (DumpError, OSError) as error:
        print(error, file=sys.stderr, flush=True)
        os._exit(1)  # The destructor of an interrupted cursor would add a traceback.
