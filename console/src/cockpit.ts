/** The part of Cockpit's interface that the console uses. `../base1/cockpit.js` provides it. */

export interface Problem {
  problem?: string | null;
  message?: string;
  exit_status?: number | null;
}

export interface Channel {
  send(data: Uint8Array | string): void;
  close(problem?: string): void;
  addEventListener(event: "message", listener: (event: unknown, data: Uint8Array | string) => void): void;
  addEventListener(event: "close", listener: (event: unknown, problem: Problem) => void): void;
}

export interface Process extends PromiseLike<string> {
  stream(listener: (data: string) => void): Process;
  input(data: string, more?: boolean): Process;
  close(problem?: string): void;
}

export interface Permission {
  allowed: boolean | null;
  addEventListener(event: "changed", listener: () => void): void;
}

export interface Cockpit {
  channel(
    options: { payload: "stream"; binary: true; superuser?: "require" | "try" } & ({ unix: string } | { spawn: string[]; environ: string[]; pty: true }),
  ): Channel;
  spawn(
    command: string[],
    options?: { superuser?: "require" | "try"; err?: "out" | "message" | "ignore"; environ?: string[] },
  ): Process;
  permission(options: { admin: true }): Permission;
  location: { path: string[]; go(path: string[]): void };
  hidden: boolean;
  addEventListener(event: "locationchanged" | "visibilitychange", listener: () => void): void;
  removeEventListener(event: "visibilitychange", listener: () => void): void;
  jump(path: string): void;
  manifests?: Record<string, unknown>;
}

/** Unit tests run without it. */
export const cockpit = (globalThis as unknown as { cockpit: Cockpit }).cockpit;
