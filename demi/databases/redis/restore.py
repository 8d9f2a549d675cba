"""The script that puts saved keys back into Redis, for copies and simulated servers."""

RESTORE = """
redis.call(ARGV[1])
for index = 2, #ARGV - 3, 4 do
  redis.call('SELECT', ARGV[index])
  redis.call('RESTORE', ARGV[index + 1], ARGV[index + 2], ARGV[index + 3])
end
redis.call('SELECT', 0)
return ARGV[#ARGV]
"""
"""Takes the command that empties the server, and then the database, name, lifetime and dump of each key."""
