// Asks the test that started this script to change the cluster. ../requests.rs lists the requests.
import { createInterface } from "node:readline";

export async function ask(...request) {
  const answers = createInterface({ input: process.stdin });
  console.log(JSON.stringify(request));
  for await (const answer of answers) {
    answers.close();
    return JSON.parse(answer);
  }
  throw new Error(`The test has failed at the request ${request}.`);
}

export const berthctl = async (line) => JSON.parse(await ask("berthctl", `${line} -o json`));
