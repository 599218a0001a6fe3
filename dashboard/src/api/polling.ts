// Repeats the requests of the mounted components while the page is visible and not paused.

import { useEffect, useLayoutEffect, useState } from "preact/hooks";
import { Observable, useObservable } from "../observable";
import { ApiError, get } from "./client";
import type { StatusResponse } from "./mesh";

/** Intervals between a response and the next request, in milliseconds. */
export const FAST = 1000;
export const NORMAL = 2000;
export const SLOW = 5000;
/** Data counts as stale once a request has taken this long, in milliseconds. */
const OVERDUE = 4000;

export interface Polled<T> {
  /** The latest response. It stays when a later request fails. */
  data?: T;
  receivedAt?: number;
  error?: ApiError;
}

export const paused = new Observable(false);
/** Set while a request fails or is overdue: why, and when the oldest such data was received. */
export const staleness = new Observable<{ why: string; since?: number } | null>(null);

const pollers = new Map<string, Poller<unknown>>();

class Poller<T> {
  readonly state = new Observable<Polled<T>>({});
  users = 0;
  problem?: string;
  private timer?: number;
  private loading = false;

  constructor(
    private readonly load: (previous: unknown) => Promise<T>,
    private readonly interval: number,
  ) {}

  async poll(): Promise<void> {
    clearTimeout(this.timer);
    const frozen = paused.value && this.state.value.data !== undefined;
    if (this.loading || this.users === 0 || document.hidden || frozen) return;
    this.loading = true;
    const overdue = setTimeout(() => this.report("the gateway is slow to respond"), OVERDUE);
    const state = await this.request();
    clearTimeout(overdue);
    this.loading = false;
    if (!paused.value || this.state.value.data === undefined) this.state.set(state);
    // A name that does not exist is an answer, which the page shows.
    this.report(state.error?.status === 404 ? undefined : state.error?.message);
    this.timer = window.setTimeout(() => void this.poll(), this.interval);
  }

  private async request(): Promise<Polled<T>> {
    try {
      return { data: await this.load(this.state.value.data), receivedAt: Date.now() };
    } catch (thrown) {
      const error = thrown instanceof ApiError ? thrown : new ApiError(String(thrown));
      return error.status === 404 ? { error } : { ...this.state.value, error };
    }
  }

  private report(problem?: string): void {
    this.problem = problem;
    updateStaleness();
  }
}

function updateStaleness(): void {
  const failing = [...pollers.values()].filter((poller) => poller.problem !== undefined);
  const times = failing.flatMap((poller) => poller.state.value.receivedAt ?? []);
  const why = failing[0]?.problem;
  staleness.set(why === undefined ? null : { why, since: times.sort((a, b) => a - b)[0] });
}

function pollAll(): void {
  for (const poller of pollers.values()) void poller.poll();
}

document.addEventListener("visibilitychange", pollAll);
paused.subscribe(pollAll);

function pollerFor(key: string, load: (previous: unknown) => Promise<unknown>, interval: number) {
  const poller = pollers.get(key) ?? new Poller(load, interval);
  pollers.set(key, poller);
  return poller;
}

/** Polls with `load`. Components that pass the same `key` share the requests. */
export function usePolled<T>(
  key: string,
  load: (previous?: T) => Promise<T>,
  interval: number,
): Polled<T> {
  const poller = pollerFor(key, (previous) => load(previous as T), interval);
  useLayoutEffect(() => {
    // The previous page may have removed it since this render.
    pollers.set(key, poller);
    if (poller.users++ === 0) void poller.poll();
    return () => {
      if (--poller.users === 0) pollers.delete(key);
      updateStaleness();
    };
  }, [key, poller]);
  return useObservable(poller.state) as Polled<T>;
}

/** The time in Unix milliseconds, updated every second and when the page is shown again. */
export function useNow(): number {
  const [now, setNow] = useState(Date.now());
  useEffect(() => {
    const update = () => setNow(Date.now());
    const timer = setInterval(update, 1000);
    document.addEventListener("visibilitychange", update);
    return () => {
      clearInterval(timer);
      document.removeEventListener("visibilitychange", update);
    };
  }, []);
  return now;
}

/** Whether all `sources` have recent data, and keep getting more. */
export function useIsCurrent(sources: Polled<unknown>[]): boolean {
  const [now, stale, isPaused] = [useNow(), useObservable(staleness), useObservable(paused)];
  const isRecent = ({ receivedAt = 0 }: Polled<unknown>) => now - receivedAt < NORMAL + OVERDUE;
  return !stale && !isPaused && sources.every(isRecent);
}

export function useApi<T>(path: string, interval = NORMAL): Polled<T> {
  return usePolled(path, () => get<T>(path), interval);
}

/** A list about the whole cluster. It is empty for a credential that is limited to namespaces. */
export function useClusterList<T>(path: string, interval = NORMAL): Polled<T[]> {
  const isLimited = useApi<StatusResponse>("/v1/status").data?.namespaces !== undefined;
  const emptyIfRefused = (error: unknown): T[] => {
    if (error instanceof ApiError && error.status === 403) return [];
    throw error;
  };
  const load = async () => (isLimited ? [] : get<T[]>(path).catch(emptyIfRefused));
  return usePolled(isLimited ? `no ${path}` : path, load, interval);
}
