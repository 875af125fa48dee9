/** The heading's few words about the whole cluster. */

import { alarmsOf, comingOf } from "./forecast";
import type { Status } from "./interface";
import type { Tone } from "./patternfly";
import { isUntested } from "./protection";
import { count, list, short, urgencyOfHost, urgencyOfService } from "./words";

/** The age up to which a status is current. */
export const FRESH_MS = 5000;

const are = (names: string[], what: string) => `${list(names, 3)} ${names.length === 1 ? "is" : "are"} ${what}`;

/** The most serious thing that is true. `away`: the page has lost the daemon, and the status is its last one. */
export function healthOf(status: Status, away: boolean): [Tone, string] {
  const { members, services, quorate, age_ms } = status;
  if (away) return ["danger", "No contact with belayd"];
  if (!quorate) return ["danger", "No quorum"];
  if (age_ms > FRESH_MS) return ["danger", "The cluster stands still"];
  const [alarms, coming] = [alarmsOf(status), comingOf(status)];
  if (alarms.length > 0) return ["warning", `${count(alarms.length, "problem")} for you`];
  const down = [
    ...members.filter((host) => urgencyOfHost(host) > 1).map((host) => host.name),
    ...services.filter((service) => urgencyOfService(service) > 1 && !coming.has(service.name)).map((service) => short(service.name)),
  ];
  if (down.length > 0) return ["warning", are(down, "down")];
  if (status.forecast) return ["warning", "VMs are starting"];
  const exposed = members.filter((host) => host.unprotected && !isUntested(host)).map((host) => host.name);
  if (exposed.length > 0) return ["warning", are(exposed, "not protected")];
  if (members.some(isUntested)) return ["info", "Fencing needs a test"];
  return ["success", "All is well"];
}
