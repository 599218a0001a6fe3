// Keeps the page and its filters in the fragment of the address, so that views can be shared.

import { Observable, useObservable } from "./observable";

const fragment = new Observable(location.hash);
window.addEventListener("hashchange", () => fragment.set(location.hash));

function parse(hash: string): { path: string; query: URLSearchParams } {
  const [path = "", ...query] = hash.replace(/^#\/?/, "").split("?");
  return { path, query: new URLSearchParams(query.join("?")) };
}

export function usePath(): string {
  return parse(useObservable(fragment)).path;
}

/** A query parameter and its setter, which adds no history entry. */
export function useParameter(name: string): [string, (value: string) => void] {
  const set = (value: string) => {
    const { path, query } = parse(fragment.value);
    if (value === "") query.delete(name);
    else query.set(name, value);
    const hash = query.size > 0 ? `#/${path}?${query.toString()}` : `#/${path}`;
    fragment.set(hash);
    history.replaceState(null, "", hash);
  };
  return [parse(useObservable(fragment)).query.get(name) ?? "", set];
}

export function serviceHref(service: string): string {
  return `#/service/${encodeURIComponent(service)}`;
}
