/**
 * Runs command lines of `belay`. All changes are made this way, so a change in the console is checked and recorded like
 * one on the command line.
 */

import { type Problem, type Process, cockpit } from "./cockpit";

export interface Ended {
  status: number;
  output: string;
}

export interface Running {
  ended: Promise<Ended>;
  stop(): void;
}

interface Options {
  /** The configuration, and what gives the rights of root, need an administrator. Others get the command's error. */
  asRoot?: boolean;
  /** What the command reads, such as a password. */
  input?: string;
  /** What other users must not see: they can read arguments, but not the environment. */
  environ?: string[];
  onOutput?: (text: string) => void;
}

/** Whether a fence agent has told the power state, as in `config/src/fence_call/answer.rs`. */
export const hasToldPower = ({ status, output }: Ended) =>
  status === 0 || (status === 2 && /(^|[^a-z0-9])off($|[^a-z0-9])/i.test(output) && !/Failed:|[Ss]yntax error|usage:/.test(output));

/** Whether a setting of this name is a password, as in `proto/src/secret.rs`. */
export const isSecret = (name: string) =>
  /pass|pwd|secret|community|token|credential|key|[_-]kg|webhook|(^|[_-])(pw|pin)($|[_-])/i.test(name) && !/([_-](script|file|path)|keyfile)$/i.test(name);

/** Runs any program, and resolves also if it fails. */
export function run(command: string[], { asRoot, input, environ = [], onOutput }: Options = {}): Running {
  // Cockpit gives the process a socket as standard input, which cannot be opened as /dev/stdin. A pipe can.
  const line = input === undefined ? command : ["sh", "-c", 'cat | "$@"', "sh", ...command];
  const options = { err: "out" as const, environ: ["LC_ALL=C.UTF-8", ...environ] };
  const process: Process = cockpit.spawn(line, asRoot ? { ...options, superuser: "try" } : options);
  let output = "";
  process.stream((text) => {
    output += text;
    onOutput?.(text);
  });
  if (input !== undefined) {
    process.input(input);
  }
  const ended = new Promise<Ended>((resolve) => {
    process.then(
      () => resolve({ status: 0, output }),
      (problem: Problem) => {
        const failed = problem.exit_status ?? 1;
        resolve({ status: failed, output: output || `${problem.message ?? problem.problem}\n` });
      },
    );
  });
  return { ended, stop: () => process.close("cancelled") };
}

export function belay(words: string[], options?: Options): Running {
  return run(["belay", ...words], options);
}

/** Runs a command that prints JSON, and throws its message if it prints none. */
export async function ask<T>(words: string[], options?: Options): Promise<T> {
  const { output } = await belay(["--json", ...words], options).ended;
  const json = output.split("\n").find((line) => /^[[{]/.test(line));
  if (!json) {
    throw new Error(output.trim());
  }
  return JSON.parse(json) as T;
}
