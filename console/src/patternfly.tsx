/** PatternFly's markup for the elements that the console uses. */

import type { ComponentChildren, JSX, TargetedInputEvent } from "preact";
import { useEffect, useId, useRef } from "preact/hooks";

export type Tone = "success" | "warning" | "danger" | "info" | "neutral";

/** A shape for each tone, so that no state depends on its colour. */
const SHAPES: Record<Tone, string> = {
  success: "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm-1.2 10.4L3.6 8.2l1.3-1.3 1.9 1.9 4.3-4.3 1.3 1.3Z",
  warning: "M8 1 .6 14.6h14.8L8 1Zm-.9 5h1.8l-.2 4.2H7.3L7.1 6ZM8 13a1 1 0 1 1 0-2 1 1 0 0 1 0 2Z",
  danger: "M5 1 1 5v6l4 4h6l4-4V5l-4-4H5Zm2.1 3h1.8l-.2 5H7.3l-.2-5ZM8 12.2a1 1 0 1 1 0-2 1 1 0 0 1 0 2Z",
  info: "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm-.9 5.9h1.8V12H7.1V6.9ZM8 5.8a1 1 0 1 1 0-2 1 1 0 0 1 0 2Z",
  neutral: "M8 1a7 7 0 1 0 0 14A7 7 0 0 0 8 1Zm0 1.6a5.4 5.4 0 1 1 0 10.8A5.4 5.4 0 0 1 8 2.6Z",
};

export function Icon({ tone }: { tone: Tone }) {
  return (
    <svg class={`icon icon-${tone}`} viewBox="0 0 16 16" width="1em" height="1em" fill="currentColor" aria-hidden="true">
      <path d={SHAPES[tone]} />
    </svg>
  );
}

const LABELS: Record<Tone, string> = {
  success: "pf-m-success",
  warning: "pf-m-warning",
  danger: "pf-m-danger",
  info: "pf-m-info",
  neutral: "",
};

export function Label({ tone, children }: { tone: Tone; children: ComponentChildren }) {
  return (
    <span class={`pf-v6-c-label pf-m-compact ${LABELS[tone]}`}>
      <span class="pf-v6-c-label__content">
        <span class="pf-v6-c-label__icon">
          <Icon tone={tone} />
        </span>
        <span class="pf-v6-c-label__text">{children}</span>
      </span>
    </span>
  );
}

/** A bar for a share from 0 to 1. A text beside it must have the numbers. */
export function Meter({ share }: { share: number }) {
  return (
    <svg class="meter" viewBox="0 0 100 4" preserveAspectRatio="none" aria-hidden="true">
      <rect class="meter-all" width="100" height="4" />
      <rect class="meter-used" width={Math.min(100, Math.max(0, share * 100))} height="4" />
    </svg>
  );
}

interface ButtonProps {
  kind?: "primary" | "secondary" | "danger" | "secondary-danger" | "link" | "plain";
  /** Why the button does nothing now. The reader of a screen hears it too. */
  disabledBecause?: string | false | undefined;
  onClick?: () => void;
  label?: string;
  submit?: boolean;
  children: ComponentChildren;
}

export function Button({ kind = "secondary", disabledBecause, onClick, label, submit, children }: ButtonProps) {
  const shape = kind === "link" ? "pf-m-link pf-m-inline" : kind === "secondary-danger" ? "pf-m-secondary pf-m-danger" : `pf-m-${kind}`;
  return (
    <button
      type={submit ? "submit" : "button"}
      class={`pf-v6-c-button pf-m-small ${shape} ${disabledBecause ? "pf-m-aria-disabled" : ""}`}
      aria-disabled={disabledBecause ? true : undefined}
      aria-label={label ? (disabledBecause ? `${label}: ${disabledBecause}` : label) : undefined}
      title={disabledBecause || label}
      onClick={(event) => {
        if (disabledBecause) event.preventDefault();
        else onClick?.();
      }}
    >
      <span class="pf-v6-c-button__text">{children}</span>
    </button>
  );
}

interface AlertProps {
  tone: Tone;
  title: ComponentChildren;
  actions?: ComponentChildren;
  children?: ComponentChildren;
}

export function Alert({ tone, title, actions, children }: AlertProps) {
  const colour = tone === "neutral" ? "pf-m-custom" : `pf-m-${tone}`;
  return (
    <div class={`pf-v6-c-alert pf-m-inline ${colour}`}>
      <div class="pf-v6-c-alert__icon">
        <Icon tone={tone} />
      </div>
      <p class="pf-v6-c-alert__title">{title}</p>
      {children && <div class="pf-v6-c-alert__description">{children}</div>}
      {actions && <div class="pf-v6-c-alert__action-group">{actions}</div>}
    </div>
  );
}

interface CardProps {
  title: ComponentChildren;
  actions?: ComponentChildren;
  children: ComponentChildren;
}

export function Card({ title, actions, children }: CardProps) {
  return (
    <section class="pf-v6-c-card pf-m-compact">
      <div class="pf-v6-c-card__header">
        <div class="pf-v6-c-card__header-main">
          <h2 class="pf-v6-c-card__title-text">{title}</h2>
        </div>
        {actions && <div class="pf-v6-c-card__actions">{actions}</div>}
      </div>
      <div class="pf-v6-c-card__body">{children}</div>
    </section>
  );
}

/** A window above the page. The browser keeps the focus inside, and closes it with Escape. */
export function Dialog(props: { title: string; onClose: () => void; wide?: boolean; children: ComponentChildren }) {
  const dialog = useRef<HTMLDialogElement>(null);
  const title = useId();
  useEffect(() => {
    const element = dialog.current;
    element?.showModal();
    return () => element?.close();
  }, []);
  return (
    <dialog
      ref={dialog}
      class={`pf-v6-c-modal-box ${props.wide ? "wide" : ""}`}
      aria-labelledby={title}
      onCancel={(event) => {
        event.preventDefault();
        props.onClose();
      }}
    >
      <header class="pf-v6-c-modal-box__header">
        <h1 class="pf-v6-c-modal-box__title" id={title}>
          {props.title}
        </h1>
      </header>
      {props.children}
    </dialog>
  );
}

export function DialogBody({ children }: { children: ComponentChildren }) {
  return <div class="pf-v6-c-modal-box__body">{children}</div>;
}

export function DialogButtons({ children }: { children: ComponentChildren }) {
  return <footer class="pf-v6-c-modal-box__footer">{children}</footer>;
}

interface NextButtonsProps {
  disabledBecause: string | false | undefined;
  onNext: () => void;
  onClose: () => void;
  children?: ComponentChildren;
}

/** The buttons of a form that leads to another dialog. */
export function NextButtons({ disabledBecause, onNext, onClose, children }: NextButtonsProps) {
  return (
    <DialogButtons>
      <Button kind="primary" disabledBecause={disabledBecause} onClick={onNext}>
        Continue
      </Button>
      {children}
      <Button kind="link" onClick={onClose}>
        Cancel
      </Button>
      {disabledBecause && <p class="note">{disabledBecause}</p>}
    </DialogButtons>
  );
}

interface FieldProps {
  label: string;
  help?: ComponentChildren;
  children: (id: string) => JSX.Element;
}

export function Field({ label, help, children }: FieldProps) {
  const id = useId();
  return (
    <div class="pf-v6-c-form__group">
      <div class="pf-v6-c-form__group-label">
        <label class="pf-v6-c-form__label" for={id}>
          <span class="pf-v6-c-form__label-text">{label}</span>
        </label>
      </div>
      <div class="pf-v6-c-form__group-control">
        {children(id)}
        {help && <div class="pf-v6-c-form__helper-text">{help}</div>}
      </div>
    </div>
  );
}

interface InputProps {
  label: string;
  value: string;
  onInput: (value: string) => void;
  help?: ComponentChildren;
  secret?: boolean;
  required?: boolean;
  placeholder?: string;
  /** For a text of several lines. */
  rows?: number;
}

export function Input({ label, value, onInput, help, secret, required, placeholder, rows }: InputProps) {
  const rest = {
    value,
    required: required ?? false,
    placeholder,
    onInput: (event: TargetedInputEvent<HTMLInputElement | HTMLTextAreaElement>) => onInput(event.currentTarget.value),
  };
  return (
    <Field label={label} help={help}>
      {(id) => (
        <span class="pf-v6-c-form-control">
          {rows ? (
            <textarea id={id} rows={rows} autocomplete="off" spellcheck={false} {...rest} />
          ) : secret ? (
            <input id={id} type="password" autocomplete="new-password" {...rest} />
          ) : (
            <input id={id} type="text" autocomplete="off" {...rest} />
          )}
        </span>
      )}
    </Field>
  );
}

interface SelectProps {
  label: string;
  value: string;
  options: (string | { value: string; text: string })[] | Record<string, string>;
  onInput: (value: string) => void;
  help?: ComponentChildren;
}

export function Select({ label, value, options, onInput, help }: SelectProps) {
  const all = Array.isArray(options) ? options : Object.entries(options).map(([value, text]) => ({ value, text }));
  return (
    <Field label={label} help={help}>
      {(id) => (
        <span class="pf-v6-c-form-control">
          <select id={id} value={value} onChange={(event) => onInput(event.currentTarget.value)}>
            {all.map((option) => {
              const { value, text } = typeof option === "string" ? { value: option, text: option } : option;
              return (
                <option key={value} value={value}>
                  {text}
                </option>
              );
            })}
          </select>
          <svg class="arrow" viewBox="0 0 16 16" width="1em" height="1em" fill="currentColor" aria-hidden="true">
            <path d="M3 6h10l-5 5.5Z" />
          </svg>
        </span>
      )}
    </Field>
  );
}

export function Checkbox(props: { label: string; checked: boolean; onInput: (checked: boolean) => void }) {
  const id = useId();
  return (
    <div class="pf-v6-c-check">
      <input
        class="pf-v6-c-check__input"
        type="checkbox"
        id={id}
        checked={props.checked}
        onChange={(event) => props.onInput(event.currentTarget.checked)}
      />
      <label class="pf-v6-c-check__label" for={id}>
        {props.label}
      </label>
    </div>
  );
}

/** A check box that selects a row, or all of them. */
export function Tick({ label, checked, onInput }: { label: string; checked: boolean; onInput: (checked: boolean) => void }) {
  return <input class="row-selector" type="checkbox" aria-label={label} checked={checked} onChange={(event) => onInput(event.currentTarget.checked)} />;
}

/** Names with their values. */
export function Facts({ facts }: { facts: [string, string][] }) {
  return (
    <dl class="facts">
      {facts.map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** The column by which a table is sorted. */
export interface Order {
  by: string;
  descending: boolean;
}

interface TableProps {
  head: string[];
  label: string;
  /** The columns that sort the table when their title is pressed. */
  sorting?: { columns: string[]; order: Order | undefined; onSort: (column: string) => void };
  /** What stands before the first title. */
  corner?: ComponentChildren;
  children: ComponentChildren;
}

export function Table({ head, label, sorting, corner, children }: TableProps) {
  return (
    <table class="pf-v6-c-table pf-m-compact" aria-label={label}>
      <thead class="pf-v6-c-table__thead">
        <tr class="pf-v6-c-table__tr">
          {head.map((title, at) => {
            const order = sorting?.order?.by === title ? (sorting.order.descending ? "descending" : "ascending") : undefined;
            return (
              <th key={title} class="pf-v6-c-table__th" scope="col" aria-sort={order}>
                {at === 0 && corner}
                {sorting?.columns.includes(title) ? (
                  <button type="button" class="sort" aria-label={`Sort by ${title}`} onClick={() => sorting.onSort(title)}>
                    {title}
                    {order && (order === "ascending" ? " ↑" : " ↓")}
                  </button>
                ) : (
                  title || <span class="pf-v6-screen-reader">Actions</span>
                )}
              </th>
            );
          })}
        </tr>
      </thead>
      <tbody class="pf-v6-c-table__tbody">{children}</tbody>
    </table>
  );
}

export function Row({ children, selected }: { children: ComponentChildren; selected?: boolean }) {
  return <tr class={`pf-v6-c-table__tr ${selected ? "pf-m-selected" : ""}`}>{children}</tr>;
}

/** `label` is the column's title, which narrow screens show beside the cell. */
export function Cell({ label, children }: { label: string; children?: ComponentChildren }) {
  return (
    <td class="pf-v6-c-table__td" data-label={label}>
      {children === "" ? null : children}
    </td>
  );
}
