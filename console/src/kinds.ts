/** VMs and services. The status has both in one list, and texts name only the kinds that they are about. */

import type { Status } from "./interface";
import { count } from "./words";

/** Whether it is a `<service>` with resources, and not a VM. */
export const isTree = (name: string) => name.startsWith("service:");

/** The name without its kind, for places that show only one kind. */
export const bare = (name: string) => name.slice(name.indexOf(":") + 1);

/** The address of its page. */
export const pathOf = (name: string) => [isTree(name) ? "service" : "vm", name];

export interface Kinds {
  vms: number;
  trees: number;
  /** `VMs`, `services`, or `VMs and services`. */
  all: string;
  /** `VM`, `service`, or `VM or service`. */
  any: string;
  /** `3 VMs and 1 service`. */
  counted: string;
}

/** Without any names, the words are those for VMs. */
export function kindsOf(names: string[]): Kinds {
  const trees = names.filter(isTree).length;
  const vms = names.length - trees;
  const present: [number, string][] = [];
  if (vms > 0 || trees === 0) present.push([vms, "VM"]);
  if (trees > 0) present.push([trees, "service"]);
  return {
    vms,
    trees,
    all: present.map(([, word]) => `${word}s`).join(" and "),
    any: present.map(([, word]) => word).join(" or "),
    counted: present.map(([number, word]) => count(number, word)).join(" and "),
  };
}

export const kindsIn = ({ services }: Status) => kindsOf(services.map(({ name }) => name));

export const capital = (text: string) => text.charAt(0).toUpperCase() + text.slice(1);
