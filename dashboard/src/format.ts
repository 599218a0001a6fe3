// Formats numbers and times. Missing values become a dash.

type Optional = number | null | undefined;

export const NONE = "–";

/** Groups digits without `Intl`, whose start delays the first frame by tens of milliseconds. */
export function count(value: Optional): string {
  return value == null ? NONE : value.toFixed(0).replace(/\B(?=(\d{3})+$)/g, ",");
}

export function plural(value: number, noun: string): string {
  return `${count(value)} ${noun}${value === 1 ? "" : "s"}`;
}

function rounded(value: number): string {
  if (value === 0) return "0";
  return value.toFixed(value >= 100 ? 0 : value >= 1 ? 1 : 2);
}

export function rate(perSecond: Optional): string {
  if (perSecond == null) return NONE;
  if (perSecond > 0 && perSecond < 0.01) return "<0.01/s";
  return perSecond >= 1000 ? `${rounded(perSecond / 1000)}k/s` : `${rounded(perSecond)}/s`;
}

/** Rounds down, so that only a ratio without failures reads 100%. */
export function percent(ratio: Optional): string {
  if (ratio == null) return NONE;
  return ratio >= 1 ? "100%" : `${(Math.floor(ratio * 1000 + 1e-9) / 10).toFixed(1)}%`;
}

/** A ratio that is known to be above zero. */
export function share(ratio: Optional): string {
  return ratio != null && ratio < 0.001 ? "<0.1%" : percent(ratio);
}

export function millis(ms: Optional): string {
  if (ms == null) return NONE;
  return ms >= 1000 ? `${rounded(ms / 1000)} s` : `${rounded(ms)} ms`;
}

export function micros(us: Optional): string {
  return millis(us == null ? null : us / 1000);
}

export function bytes(value: number): string {
  if (value < 1000) return `${value.toFixed(0)} B`;
  const power = Math.min(Math.floor(Math.log10(value) / 3), 4);
  return `${rounded(value / 1000 ** power)} ${"kMGT".charAt(power - 1)}B`;
}

export function throughput(perSecond: Optional): string {
  return perSecond == null ? NONE : `${bytes(perSecond)}/s`;
}

export function duration(seconds: Optional): string {
  if (seconds == null) return NONE;
  if (seconds < 120) return `${Math.max(0, Math.floor(seconds))} s`;
  if (seconds < 7200) return `${Math.floor(seconds / 60)} min`;
  return seconds < 172800 ? `${Math.floor(seconds / 3600)} h` : `${count(seconds / 86400)} days`;
}

const pad = (value: number) => String(value).padStart(2, "0");

/** The local time of day of a Unix time. */
export function clock(unix: number): string {
  const date = new Date(unix * 1000);
  return [date.getHours(), date.getMinutes(), date.getSeconds()].map(pad).join(":");
}

export function dateTime(unix: number): string {
  const date = new Date(unix * 1000);
  return `${date.getFullYear()}-${pad(date.getMonth() + 1)}-${pad(date.getDate())} ${clock(unix)}`;
}

export function list(items: string[], limit = Infinity): string {
  const more = items.length > limit ? ` and ${count(items.length - limit)} more` : "";
  return items.slice(0, limit).join(", ") + more || NONE;
}
