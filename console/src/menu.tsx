/** A button that opens a list of actions. */

import { useEffect, useId, useRef, useState } from "preact/hooks";
import type { Action } from "./action";

interface Props {
  label: string;
  /** Why the user may not take an action. */
  refused: (action: Action) => string | false;
  actions: Action[];
  act: (action: Action) => void;
  /** Runs before the menu opens, so that its items do not move under the pointer. */
  prepare?: () => Promise<unknown>;
}

/** After this time the menu opens unprepared. */
const PREPARE_MS = 1000;

export function Menu({ label, refused, actions, act, prepare }: Props) {
  const [open, setOpen] = useState(false);
  const id = useId();
  const menu = useRef<HTMLDivElement>(null);
  useEffect(() => {
    if (!open) return;
    const items = [...menu.current!.querySelectorAll<HTMLElement>("[role=menuitem]")];
    items[0]?.focus();
    const closeOutside = (event: Event) => {
      if (!menu.current?.contains(event.target as Node)) setOpen(false);
    };
    const press = (event: KeyboardEvent) => {
      const at = items.indexOf(document.activeElement as HTMLElement);
      const next = { ArrowDown: at + 1, ArrowUp: at - 1, Home: 0, End: items.length - 1 }[event.key];
      if (next !== undefined) {
        event.preventDefault();
        items.at(next % items.length)?.focus();
      } else if (event.key === "Escape" || event.key === "Tab") {
        setOpen(false);
        menu.current?.querySelector("button")?.focus();
      }
    };
    document.addEventListener("pointerdown", closeOutside);
    document.addEventListener("keydown", press);
    return () => {
      document.removeEventListener("pointerdown", closeOutside);
      document.removeEventListener("keydown", press);
    };
  }, [open]);
  return (
    <div class="menu" ref={menu}>
      <button
        type="button"
        class="pf-v6-c-menu-toggle pf-m-plain pf-m-small"
        aria-label={label}
        aria-haspopup="menu"
        aria-expanded={open}
        aria-controls={open ? id : undefined}
        onClick={async () => {
          if (!open) await Promise.race([prepare?.(), new Promise((resolve) => setTimeout(resolve, PREPARE_MS))]);
          setOpen(!open);
        }}
      >
        <svg viewBox="0 0 16 16" width="1em" height="1em" fill="currentColor" aria-hidden="true">
          <circle cx="8" cy="2.5" r="1.6" />
          <circle cx="8" cy="8" r="1.6" />
          <circle cx="8" cy="13.5" r="1.6" />
        </svg>
      </button>
      {open && (
        <div class="pf-v6-c-menu" id={id}>
          <ul class="pf-v6-c-menu__list" role="menu" aria-label={label}>
            {actions.map((action) => {
              const disabled = refused(action);
              return (
                <li class={`pf-v6-c-menu__list-item ${disabled ? "pf-m-aria-disabled" : ""}`} role="none" key={action.title}>
                  <button
                    type="button"
                    class="pf-v6-c-menu__item"
                    role="menuitem"
                    tabIndex={-1}
                    aria-disabled={disabled ? true : undefined}
                    title={disabled || undefined}
                    onClick={() => {
                      if (disabled) return;
                      setOpen(false);
                      act(action);
                    }}
                  >
                    <span class="pf-v6-c-menu__item-main">
                      <span class="pf-v6-c-menu__item-text">{action.title}</span>
                    </span>
                    {action.obstacle && <span class="note">{action.obstacle}</span>}
                  </button>
                </li>
              );
            })}
          </ul>
        </div>
      )}
    </div>
  );
}
