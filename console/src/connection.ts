/**
 * Varlink over the daemon's socket: JSON texts that end with a NUL byte and arrive in chunks of any size. Calls on one
 * connection are answered in their order.
 */

import { type Channel, cockpit } from "./cockpit";

/** Why a call has no answer: a problem of Cockpit's channel, or the name of a Varlink error. */
export class CallError extends Error {
  constructor(
    readonly code: string,
    message: string,
  ) {
    super(message);
  }

  /** Whether the daemon itself answered with this error. */
  get isAnswer(): boolean {
    return this.code.includes(".");
  }
}

interface Reply {
  parameters?: unknown;
  continues?: boolean;
  error?: string;
}

interface Waiting {
  take(parameters: unknown): void;
  fail(error: CallError): void;
}

const NUL = new Uint8Array(1);

/** Splits a byte stream into messages. */
export class Frames {
  /** Text, because joining bytes would copy megabytes of a large status for each chunk. */
  #rest = "";
  #decoder = new TextDecoder();

  /** Adds a chunk, and returns the messages that it completes. */
  push(chunk: Uint8Array): string[] {
    const messages = this.#decoder.decode(chunk, { stream: true }).split("\0");
    messages[0] = this.#rest + messages[0];
    this.#rest = messages.pop()!;
    return messages;
  }
}

export class Connection {
  #channel: Channel | undefined;
  #waiting: Waiting[] = [];

  constructor(
    readonly socket: string,
    readonly asRoot: boolean,
  ) {}

  call<T>(method: string, parameters: object = {}): Promise<T> {
    return new Promise((resolve, reject) => {
      this.#send({ method, parameters }, { take: (reply) => resolve(reply as T), fail: reject });
    });
  }

  /** Calls `take` for each reply. Rejects when the stream ends. */
  follow<T>(method: string, parameters: object, take: (reply: T) => void): Promise<never> {
    return new Promise((_, reject) => {
      this.#send({ method, parameters, more: true }, { take: (reply) => take(reply as T), fail: reject });
    });
  }

  close() {
    const channel = this.#channel;
    // This comes first, because the channel reports its closing at once, and that would count as the daemon's doing.
    this.#ended(new CallError("closed", "the connection was closed"));
    channel?.close();
  }

  #send(call: { method: string; parameters: object; more?: boolean }, waiting: Waiting) {
    const channel = (this.#channel ??= this.#open());
    this.#waiting.push(waiting);
    channel.send(new TextEncoder().encode(JSON.stringify({ ...call, method: `io.belay.Cluster.${call.method}` })));
    channel.send(NUL);
  }

  #open(): Channel {
    const options = { payload: "stream", unix: this.socket, binary: true } as const;
    const channel = cockpit.channel(this.asRoot ? { ...options, superuser: "require" } : options);
    const frames = new Frames();
    channel.addEventListener("message", (_, data) => {
      const bytes = typeof data === "string" ? new TextEncoder().encode(data) : data;
      for (const message of frames.push(bytes)) {
        this.#answered(JSON.parse(message) as Reply);
      }
    });
    channel.addEventListener("close", (_, { problem, message }) => {
      if (this.#channel === channel) {
        this.#ended(new CallError(problem ?? "terminated", message ?? problem ?? "the daemon closed the connection"));
      }
    });
    return channel;
  }

  #answered(reply: Reply) {
    const first = this.#waiting[0];
    if (!reply.continues) {
      this.#waiting.shift();
    }
    if (reply.error) {
      const reason = (reply.parameters as { reason?: string } | undefined)?.reason;
      first?.fail(new CallError(reply.error, reason ?? reply.error));
    } else {
      first?.take(reply.parameters);
    }
  }

  #ended(error: CallError) {
    this.#channel = undefined;
    for (const waiting of this.#waiting.splice(0)) {
      waiting.fail(error);
    }
  }
}
