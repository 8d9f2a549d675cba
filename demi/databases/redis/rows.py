"""Save, read and restore all databases of Redis or Valkey through redis-cli.

The saved copy lives in demi and not in the server, so no database is reserved and no saved key expires.
"""

from __future__ import annotations

import json

from demi.databases.redis.restore import RESTORE
from demi.databases.rows import DONE, KEPT, Ask

TABLE = "redis keys"
"""All keys are rows of this one table. A key such as `cart:<uuid>` is generated, so it cannot name one."""

# A script cannot ask how many databases there are, so it selects one after the other until that fails.
_EACH_KEY = """
local function each_key(visit)
  local db = 0
  while not redis.pcall('SELECT', db).err do
    local keys = redis.call('KEYS', '*')
    table.sort(keys)
    for _, key in ipairs(keys) do visit(db, key) end
    db = db + 1
  end
  redis.call('SELECT', 0)
end
local function hex(bytes, form)
  return (bytes:gsub('.', function(byte) return form:format(byte:byte()) end))
end
"""

_KEEP = f"""{_EACH_KEY}
local saved = {{}}
each_key(function(db, key)
  local dump, ttl = redis.call('DUMP', key), redis.call('PTTL', key)
  saved[#saved + 1] = {{db, hex(key, '%02x'), ttl < 0 and 0 or math.max(ttl, 1), hex(dump, '%02x')}}
end)
return {{cjson.encode(saved), ARGV[1]}}
"""

# `text` leaves UTF-8 as it is. In anything else, such as a pickle, it escapes the other bytes, because
# decoding would replace them all by one character and hide a difference. The ids of stream entries and
# the time to live come from the clock, so only their order and their presence are compared.
_READ = rf"""{_EACH_KEY}
local function text(bytes)
  local rest = bytes:gsub('[\194-\223][\128-\191]', ''):gsub('[\224-\239][\128-\191][\128-\191]', '')
  if not rest:gsub('[\240-\244][\128-\191][\128-\191][\128-\191]', ''):find('[%z\128-\255]') then
    return bytes
  end
  return (bytes:gsub('[%z\1-\31\92\127-\255]', function(byte) return hex(byte, '\92x%02x') end))
end
local function texts(list)
  for index, item in ipairs(list) do list[index] = text(item) end
  return list
end
local rows = {{}}
each_key(function(db, key)
  local kind, expires = redis.call('TYPE', key).ok, redis.call('PTTL', key) >= 0
  local function add(row)
    row.key, row.db, row.expires = text(key), db > 0 and db or nil, expires or nil
    rows[#rows + 1] = row
  end
  if kind == 'string' then add({{value = text(redis.call('GET', key))}})
  elseif kind == 'list' then add({{items = texts(redis.call('LRANGE', key, 0, -1))}})
  elseif kind == 'set' then
    local members = texts(redis.call('SMEMBERS', key))
    table.sort(members)
    for _, member in ipairs(members) do add({{member = member}}) end
  elseif kind == 'hash' then
    local fields = redis.call('HKEYS', key)
    table.sort(fields)
    for _, field in ipairs(fields) do
      add({{field = text(field), value = text(redis.call('HGET', key, field))}})
    end
  elseif kind == 'zset' then
    local scored = texts(redis.call('ZRANGE', key, 0, -1, 'WITHSCORES'))
    for index = 1, #scored, 2 do add({{member = scored[index], score = scored[index + 1]}}) end
  elseif kind == 'stream' then
    local entries = {{}}
    for index, entry in ipairs(redis.call('XRANGE', key, '-', '+')) do entries[index] = texts(entry[2]) end
    add({{entries = entries}})
    for _, group in ipairs(redis.call('XINFO', 'GROUPS', key)) do
      add({{group = text(group[2]), pending = group[6]}})
    end
  else add({{dump = text(redis.call('DUMP', key))}}) end
end)
return {{cjson.encode({{['{TABLE}'] = #rows > 0 and rows or cjson.null}}), ARGV[1]}}
"""


def _evaluate(script: str, *arguments: str) -> str:
    """Return the line with which redis-cli runs a Lua script. Its last argument is `DONE`."""
    quoted = " ".join(script.split()).replace("\\", "\\\\").replace('"', '\\"')
    return " ".join([f'EVAL "{quoted}" 0', *arguments, f'"{DONE}"'])


def _bytes_argument(hex_digits: str) -> str:
    """Convert hexadecimal digits to a quoted binary argument for redis-cli."""
    return '"' + "".join(f"\\x{byte:02x}" for byte in bytes.fromhex(hex_digits)) + '"'


class RedisRows:
    """The keys of all databases of one Redis server."""

    def __init__(self, ask: Ask, place: str = KEPT) -> None:
        """Use `ask` to send commands to the server. `place` is unused, since the saved copy stays in this
        object.
        """
        self._ask = ask
        self.question = _evaluate(_READ)
        self.limits: list[str] = []
        self._restore_command = _evaluate(RESTORE, "FLUSHALL")

    def keep(self) -> None:
        """Fetch a dump of every key, with the time that it has left to live."""
        arguments: list[str] = []
        for db, key, milliseconds, dump in json.loads("".join(self._ask(_evaluate(_KEEP)))):
            arguments += [
                str(db),
                _bytes_argument(key),
                str(int(milliseconds)),
                _bytes_argument(dump),
            ]
        self._restore_command = _evaluate(RESTORE, "FLUSHALL", *arguments)

    def restore(self) -> None:
        """Delete all keys and load the saved ones."""
        self._ask(self._restore_command)
