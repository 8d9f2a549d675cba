import sys

from base import ask

for line in sys.stdin:
    value = line.partition('"value": ')[2].partition(",")[0]
    try:
        values = ask(sys.argv[1], f"add {value}" if value else "read", timeout=1)
        print(f'{{"ok": [{",".join(values)}]}}', flush=True)
    except OSError:
        print('{"info": "no response"}', flush=True)
