// Inputs for filters.

import { paused } from "../api/polling";
import { useObservable } from "../observable";
import { useParameter } from "../router";

const WINDOWS = {
  "10": "Last 10 s",
  "60": "Last minute",
  "600": "Last 10 min",
  "3600": "Last hour",
};

interface Input<T> {
  label: string;
  value: T;
  onChange: (value: T) => void;
}

export function Search({ label, value, onChange }: Input<string>) {
  return (
    <input
      type="search"
      aria-label={label}
      aria-keyshortcuts="/"
      placeholder={label}
      spellcheck={false}
      value={value}
      onInput={(event) => onChange(event.currentTarget.value)}
    />
  );
}

export function Select(props: Input<string> & { options: [value: string, text: string][] }) {
  return (
    <select
      aria-label={props.label}
      value={props.value}
      onChange={(event) => props.onChange(event.currentTarget.value)}
    >
      {props.options.map(([value, text]) => (
        <option key={value} value={value}>
          {text}
        </option>
      ))}
    </select>
  );
}

export function Checkbox({ label, value, onChange }: Input<boolean>) {
  return (
    <label class="checkbox">
      <input
        type="checkbox"
        checked={value}
        onChange={(event) => onChange(event.currentTarget.checked)}
      />
      {label}
    </label>
  );
}

/** The selected window of the statistics, in seconds. */
export function useWindow(): string {
  const [seconds] = useParameter("window");
  return Object.hasOwn(WINDOWS, seconds) ? seconds : "60";
}

export function WindowSelect() {
  const [, set] = useParameter("window");
  return (
    <Select
      label="Time window"
      value={useWindow()}
      onChange={set}
      options={Object.entries(WINDOWS)}
    />
  );
}

export function PauseButton() {
  const isPaused = useObservable(paused);
  return <button onClick={() => paused.set(!isPaused)}>{isPaused ? "Resume" : "Pause"}</button>;
}

/** Whether each word of `search` occurs in `text`. */
export function matches(search: string, text: string): boolean {
  if (search === "") return true;
  const lower = text.toLowerCase();
  return search
    .toLowerCase()
    .split(" ")
    .every((word) => lower.includes(word));
}
