/** The progress of many starts. `cli/src/shared/forecast.rs` has the same words. */

import type { Alarm, Forecast, Status } from "./interface";
import { capital, kindsIn } from "./kinds";

const grouped = (number: number) => number.toLocaleString("en-US");

/** `412 of 1,000 running, about 3 minutes left`, and how many that leaves out. */
export function wordsOfForecast({ running, wanted, blocked, left_ms }: Forecast): string {
  const others = blocked > 0 ? `; ${grouped(blocked)} ${blocked === 1 ? "is" : "are"} blocked` : "";
  return `${grouped(running)} of ${grouped(wanted)} running, ${timeLeft(left_ms)}${others}`;
}

/** What the numbers of the forecast count: `VMs`, or `VMs and services`. */
export const starting = (status: Status) => capital(kindsIn(status).all);

/** The longer the time, the coarser its steps. */
function timeLeft(ms: number | null): string {
  if (ms === null) return "time left unknown";
  if (ms < 45_000) return "less than a minute left";
  const nearest = (minutes: number) => Math.round(ms / (minutes * 60_000));
  if (nearest(1) <= 1) return "about a minute left";
  if (nearest(1) <= 15) return `about ${nearest(1)} minutes left`;
  return nearest(1) <= 100 ? `about ${nearest(5) * 5} minutes left` : `about ${nearest(60)} hours left`;
}

/** The VMs and services that are on their way, and so need no administrator. */
export const comingOf = ({ forecast }: Status) => new Set(forecast?.coming);

/** The alarms for people. The VMs that are down for long but on their way share one, which comes last. So do the services. */
export function alarmsOf(status: Status): Alarm[] {
  const none = { hosts: [], services: [], commands: [] };
  const alarms = status.alarm_details;
  const coming = comingOf(status);
  const joined = (alarms: Alarm[], down: string, kind: string) => {
    const others = alarms.filter(({ name, services }) => name !== down || !services.some((one) => coming.has(one)));
    const patient = alarms.length - others.length;
    if (patient < 2) return alarms;
    return [...others, { ...none, name: down, text: `${grouped(patient)} ${kind} have been down for a long time, and are queued to start` }];
  };
  return joined(joined(alarms, "service-down", "services"), "vm-down", "VMs");
}
