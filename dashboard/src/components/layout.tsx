// The elements that all pages are made of.

import type { ComponentChildren } from "preact";
import { useEffect, useState } from "preact/hooks";
import type { Polled } from "../api/polling";
import type { Health, Level } from "../health";

interface Titled {
  title: string;
  note?: ComponentChildren;
  controls?: ComponentChildren;
  children: ComponentChildren;
}

export function Page({ title, note, controls, children }: Titled) {
  useEffect(() => {
    document.title = `${title} · Causeway`;
  }, [title]);
  return (
    <>
      <div class="page-head">
        <div>
          <h1 tabIndex={-1}>{title}</h1>
          {note && <p class="muted">{note}</p>}
        </div>
        {controls && <div class="controls">{controls}</div>}
      </div>
      {children}
    </>
  );
}

export function Panel({ title, note, controls, children }: Titled) {
  return (
    <section class="panel" aria-label={title}>
      <div class="panel-head">
        <h2>{title}</h2>
        {note && <span class="muted">{note}</span>}
        {controls && <div class="controls">{controls}</div>}
      </div>
      {children}
    </section>
  );
}

/** Each level has its own shape as well as its own colour. */
export function Mark({ level, label }: { level: Level; label?: string }) {
  return label ? (
    <span class={`mark ${level}`} role="img" aria-label={label} title={label} />
  ) : (
    <span class={`mark ${level}`} />
  );
}

export function Status({ level, text }: Health) {
  return (
    <span class={`status ${level}`}>
      <Mark level={level} />
      {text}
    </span>
  );
}

export function Empty({ children }: { children: ComponentChildren }) {
  return <p class="empty">{children}</p>;
}

/** Shows `children` once there is data, and until then why there is none. */
export function Loaded<T>(props: { from: Polled<T>; children: (data: T) => ComponentChildren }) {
  const { data, error } = props.from;
  if (data !== undefined) return <>{props.children(data)}</>;
  return error ? (
    <Empty>No data: {error.message}</Empty>
  ) : (
    <p class="empty" aria-busy="true">
      Loading…
    </p>
  );
}

export function Figures({ children }: { children: ComponentChildren }) {
  return <dl class="figures">{children}</dl>;
}

export function Figure(props: {
  label: string;
  level?: Level;
  note?: string;
  children: ComponentChildren;
}) {
  return (
    <div>
      <dt>{props.label}</dt>
      <dd>
        <span class={`figure ${props.level ?? ""}`}>{props.children}</span>
        {props.note && <span class="muted">{props.note}</span>}
      </dd>
    </div>
  );
}

export function Facts({ facts }: { facts: Record<string, ComponentChildren> }) {
  return (
    <dl class="facts">
      {Object.entries(facts).map(([name, value]) => (
        <div key={name}>
          <dt>{name}</dt>
          <dd>{value}</dd>
        </div>
      ))}
    </dl>
  );
}

/** A message of the gateway, in which backticks enclose commands. */
export function Message({ text }: { text: string }) {
  return (
    <>
      {text
        .split(/`([^`]+)`/)
        .map((part, index) => (index % 2 ? <code key={index}>{part}</code> : part))}
    </>
  );
}

/** Says what the figures on a page do not cover. */
export function Gaps({ of }: { of: ({ gaps?: string[] } | undefined)[] }) {
  return (
    <>
      {[...new Set(of.flatMap((data) => data?.gaps ?? []))].map((gap) => (
        <p key={gap} role="note">
          <Status level="warning" text="Incomplete:" /> <Message text={gap} />
        </p>
      ))}
    </>
  );
}

/** Shows a long list of large elements in parts of `size`. */
export function InParts(props: { noun: string; size: number; children: ComponentChildren[] }) {
  const [shown, setShown] = useState(props.size);
  const left = props.children.length - shown;
  return (
    <>
      {props.children.slice(0, shown)}
      {left > 0 && (
        <button class="next-part" onClick={() => setShown(shown + props.size)}>
          Show more {props.noun} ({left} left)
        </button>
      )}
    </>
  );
}
