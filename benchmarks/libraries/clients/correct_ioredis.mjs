// A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed.
import assert from "assert";
import { setTimeout as sleep } from "timers/promises";
import Redis from "ioredis";
const ask = () => new Redis({ retryStrategy: null }).on("error", () => {}).echo("7");
async function retry() {
  for (;;) {
    const answer = await Promise.race([ask().catch(() => {}), sleep(2000)]);
    if (answer !== undefined) return answer;
    await sleep(1000);
  }
}
console.log("set up");
assert.equal(await retry(), "7");
process.exit(0);
