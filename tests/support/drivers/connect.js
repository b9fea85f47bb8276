// For each line `DRIVER SETTINGS` of its input, prints the result of $QUERY or the error.
const fs = require("fs");
const { PASSWORD, QUERY } = process.env;

async function ask(driver, text) {
  const settings = { ...eval(`(${text})`), password: PASSWORD };
  if (driver === "mysql2") {
    const connection = await require("mysql2/promise").createConnection(settings);
    return (await connection.query(QUERY))[0][0].answer;
  }
  const client = new (require("pg").Client)(settings);
  await client.connect();
  return (await client.query(QUERY)).rows[0].answer;
}

(async () => {
  for (const [, driver, text] of fs.readFileSync(0, "utf8").matchAll(/(\S+) (.*)/g)) {
    console.log(await ask(driver, text).catch((error) => JSON.stringify(error.message)));
  }
  process.exit();
})();
