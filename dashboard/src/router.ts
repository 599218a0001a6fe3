// Keeps the page and its filters in the fragment of the address, so that views can be shared.

import { Observable, useObservable } from "./observable";

const fragment = new Observable(location.hash);
const currentPath = new Observable(parse(location.hash).path);
/** Browsers limit how often the address may change, so it follows after this many milliseconds. */
const ADDRESS_DELAY = 250;
let addressTimer: number | undefined;

window.addEventListener("hashchange", () => {
  clearTimeout(addressTimer);
  currentPath.set(parse(location.hash).path);
  fragment.set(location.hash);
});

function parse(hash: string): { path: string; query: URLSearchParams } {
  const [path = "", ...query] = hash.replace(/^#\/?/, "").split("?");
  return { path, query: new URLSearchParams(query.join("?")) };
}

export function usePath(): string {
  return useObservable(currentPath);
}

/** A query parameter and its setter, which adds no history entry. */
export function useParameter(name: string): [string, (value: string) => void] {
  const set = (value: string) => {
    const { path, query } = parse(fragment.value);
    if (value === "") query.delete(name);
    else query.set(name, value);
    const hash = query.size > 0 ? `#/${path}?${query.toString()}` : `#/${path}`;
    fragment.set(hash);
    clearTimeout(addressTimer);
    addressTimer = window.setTimeout(() => {
      if (parse(location.hash).path === path) history.replaceState(null, "", hash);
    }, ADDRESS_DELAY);
  };
  return [parse(useObservable(fragment)).query.get(name) ?? "", set];
}

export function serviceHref(service: string): string {
  return `#/service/${encodeURIComponent(service)}`;
}
