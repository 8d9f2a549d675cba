// `end` hangs after the server has restarted.
import pg from "pg";
const db = new pg.Client().on("error", () => {});
await db.connect();
console.log("set up");
await db.query("SELECT 1").catch(() => {});
await new Promise((resolve) => setTimeout(resolve, 1000));
await db.end();
