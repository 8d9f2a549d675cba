// A `reserve` that waits for a connection is never settled if the server ends that connection.
import postgres from "postgres";
const sql = postgres({ max: 1 });
await sql`SELECT 1`;
console.log("set up");
const busy = sql`SELECT pg_sleep(1)`.catch(() => {});
await new Promise((resolve) => setTimeout(resolve, 100));
await sql.reserve().then((reserved) => reserved.release(), () => {});
await busy;
process.exit(0);
