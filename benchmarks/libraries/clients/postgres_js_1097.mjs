// sql.end() never resolves after the server has disconnected.
import postgres from "postgres";
const sql = postgres();
await sql`select 1`;
console.log("set up");
await sql`select pg_sleep(1)`.catch(() => {});
await sql.end();
