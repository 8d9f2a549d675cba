// After some timeouts, the pool has no client left to hand out.
import assert from "assert";
import pg from "pg";
import Pool from "pg-pool";
const pool = new Pool({ max: 1, connectionTimeoutMillis: 1000 }, pg.Client).on("error", () => {});
await pool.query("select 1");
console.log("set up");
async function use(text) {
  const client = await pool.connect();
  await client.query(text).then(() => client.release(), client.release);
}
await Promise.allSettled(["select 1/(pg_sleep(0.5) is null)::int", "select 2", "select 3"].map(use));
await new Promise((wake) => setTimeout(wake, 8000));
assert.equal(pool.idleCount, pool.totalCount, "a client was never given back");
process.exit(0);
