/** Evening out the load of the hosts. */

import type { Action } from "./action";
import type { BalanceMove } from "./interface";
import { list, short } from "./words";

export const BALANCE: Action = {
  title: "Balance the hosts",
  words: ["balance", "--yes"],
  preview: ["balance", "--dry-run"],
  explanation: <p>The VMs migrate one at a time. Keep this page open until the last one has moved.</p>,
};

export function wordsOfBalance(move: BalanceMove, nameOf: (host: number) => string): string {
  const load = (host: number, thousandths: number) => `${nameOf(host)} is ${Math.round(thousandths / 10)} % full`;
  const vms = list([move.vm, ...move.with].map(short));
  return `${load(move.from, move.from_load)}, and ${load(move.to, move.to_load)}. ${vms} could migrate.`;
}
