/** How far a migration is, in the words of `belay status`. */

import type { Transfer } from "./interface";
import { Meter } from "./patternfly";

/** `512 KiB`, `110 MiB`, `2.1 GiB`. */
export function amount(bytes: number): string {
  const mib = Math.floor(bytes / 2 ** 20);
  if (mib === 0) return `${Math.floor(bytes / 1024)} KiB`;
  return mib < 1024 ? `${mib} MiB` : `${(Math.floor((mib * 10) / 1024) / 10).toFixed(1)} GiB`;
}

/** The same for MiB, or nothing if they are not known. */
export const mib = (mib: number | null | undefined) => (mib == null ? "" : amount(mib * 2 ** 20));

/** `1m20s`; empty below a second. */
function duration(seconds: number): string {
  const parts = { d: seconds / 86_400, h: (seconds / 3600) % 24, m: (seconds / 60) % 60, s: seconds % 60 };
  return Object.entries(parts)
    .map(([unit, number]) => (number >= 1 ? `${Math.floor(number)}${unit}` : ""))
    .join("");
}

/** The same text as in `proto/src/migration.rs`. */
export function wordsOfTransfer({ round, left_bytes, total_bytes, bytes_per_second, throttle_percent }: Transfer): string {
  const time = bytes_per_second > 0 && duration(left_bytes / bytes_per_second);
  const parts = [
    `round ${round}, ${amount(left_bytes)} of ${amount(total_bytes)} left, ${amount(bytes_per_second)}/s`,
    throttle_percent > 0 && `guest slowed by ${throttle_percent} %`,
    time && `at least ${time} more`,
  ];
  return parts.filter(Boolean).join(", ");
}

export function MigrationProgress({ to, transfer }: { to: string; transfer: Transfer | null | undefined }) {
  return (
    <div class="migration">
      <Meter share={transfer?.total_bytes ? 1 - transfer.left_bytes / transfer.total_bytes : 0} />
      <p class="note">
        to <b>{to}</b>
        {transfer && `: ${wordsOfTransfer(transfer)}`}
      </p>
    </div>
  );
}
