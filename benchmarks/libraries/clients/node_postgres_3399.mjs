// After one query has timed out, every later one times out without being sent.
import assert from "assert";
import pg from "pg";
const pool = new pg.Pool({ query_timeout: 2000 }).on("error", () => {});
const db = (await pool.connect()).on("error", () => {});
console.log("set up");
let timeouts = 0;
for (let i = 0; i < 40; i++)
  if (await db.query("SELECT 1").then(() => i > 1, (error) => !(/timeout/.test(error.message) && ++timeouts))) break;
assert(timeouts < 35, "every query times out");
process.exit(0);
