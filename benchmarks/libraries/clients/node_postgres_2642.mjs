// cursor.close() never resolves if the connection was terminated.
import pg from "pg";
import Cursor from "pg-cursor";
const client = new pg.Client().on("error", () => {});
await client.connect();
console.log("set up");
const cursor = client.query(new Cursor("select generate_series(1, 10)"));
for (let i = 0; i < 2; i++) await cursor.read(2).catch(() => {});
await cursor.close();
process.exit(0);
