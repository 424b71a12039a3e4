// Runs calls in V8, which has real atomic instructions, and prints one outcome for each.
//
// Usage: node oracle.mjs MODULE CALLS
// Each line of CALLS has the name of an export and its integer arguments.

import { readFileSync } from "node:fs";

const [modulePath, callsPath] = process.argv.slice(2);
const instance = new WebAssembly.Instance(new WebAssembly.Module(readFileSync(modulePath)));

/** @param {string} line */
function outcome(line) {
  const [name, ...operands] = line.split(" ");
  const exported = instance.exports[name];
  if (typeof exported !== "function") throw new Error(`${name} is not an exported function`);

  try {
    return String(exported(...operands.map(BigInt)));
  } catch (error) {
    const message = String(error);
    if (message.includes("unaligned")) return "misaligned";
    if (message.includes("out of bounds")) return "out of bounds";
    if (message.includes("Atomics.wait")) return "cannot wait";
    throw error;
  }
}

console.log(readFileSync(callsPath, "utf8").split("\n").map(outcome).join("\n"));
