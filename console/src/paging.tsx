/** Long lists appear in parts: a browser takes seconds to draw thousands of rows, and the page draws each second. */

import type { ComponentChild } from "preact";
import { useState } from "preact/hooks";
import { Button, Input } from "./patternfly";

/** How many items appear at once. */
const PAGE = 50;

/** The items to draw, and the button that adds more. */
export function usePaged<T>(items: T[], page = PAGE): [T[], ComponentChild] {
  const [shown, show] = useState(page);
  const more = items.length > shown && (
    <Button kind="link" onClick={() => show(shown + page)}>
      Show more ({items.length - shown} left)
    </Button>
  );
  return [items.slice(0, shown), more];
}

/** The most VMs that a form offers at once. */
const CHOICES = 200;

/** The VMs to offer in a form and, if there are too many, the field that finds the others. */
export function useChoices(vms: string[], label: string): [string[], ComponentChild] {
  const [part, setPart] = useState("");
  if (vms.length <= CHOICES) return [vms, undefined];
  const found = vms.filter((vm) => vm.toLowerCase().includes(part.trim().toLowerCase()));
  const help = found.length > CHOICES && `The list has the first ${CHOICES} of ${found.length}.`;
  return [found.slice(0, CHOICES), <Input label={label} value={part} onInput={setPart} help={help} />];
}
