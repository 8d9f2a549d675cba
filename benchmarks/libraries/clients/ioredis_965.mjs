// After a reconnection, commands get the replies of other commands.
import assert from "assert";
import Redis from "ioredis";
const redis = new Redis().on("error", () => {});
await redis.ping();
console.log("set up");
const echo = async (word) => assert.equal(await redis.echo(word).catch(() => word), word);
for (const round of "ab") {
  redis.multi().set("n", 1).get("n").exec().catch(() => {});
  await echo(round);
}
process.exit(0);
