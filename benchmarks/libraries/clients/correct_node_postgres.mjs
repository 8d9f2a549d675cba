// A correct client: its requests are idempotent, have a timeout, and are repeated until they succeed.
import assert from "assert";
import { setTimeout as sleep } from "timers/promises";
import pg from "pg";
const pool = new pg.Pool({ query_timeout: 1500, connectionTimeoutMillis: 1500 }).on("error", () => {});
const ask = async () => (await pool.query("SELECT 7 AS n")).rows[0].n;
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
