// Requests to the admin API, and the credential for them.

import { Observable } from "../observable";

const TIMEOUT_SECONDS = 10;
const CREDENTIAL_KEY = "causeway-credential";

/** Set while the gateway refuses requests: whether they had a credential. */
export const refusal = new Observable<"missing" | "invalid" | null>(null);

export class ApiError extends Error {
  constructor(
    message: string,
    readonly status?: number,
  ) {
    super(message);
  }
}

export function hasCredential(): boolean {
  return sessionStorage.getItem(CREDENTIAL_KEY) !== null;
}

/** Keeps the credential until the tab is closed. */
export function signIn(credential: string): void {
  sessionStorage.setItem(CREDENTIAL_KEY, credential);
  refusal.set(null);
}

export function signOut(): void {
  sessionStorage.removeItem(CREDENTIAL_KEY);
  refusal.set("missing");
}

export async function get<T>(path: string): Promise<T> {
  const credential = sessionStorage.getItem(CREDENTIAL_KEY);
  const response = await fetch(path, {
    headers: credential === null ? {} : { authorization: `Bearer ${credential}` },
    cache: "no-store",
    signal: AbortSignal.timeout(TIMEOUT_SECONDS * 1000),
  }).catch((error: unknown) => {
    const timedOut = error instanceof DOMException && error.name === "TimeoutError";
    const what = timedOut ? `no response within ${TIMEOUT_SECONDS} s` : "the connection failed";
    throw new ApiError(`${what}: check that the gateway and \`causeway dashboard\` are running`);
  });
  if (response.ok) return (await response.json()) as T;
  if (response.status === 401 && credential === sessionStorage.getItem(CREDENTIAL_KEY)) {
    sessionStorage.removeItem(CREDENTIAL_KEY);
    refusal.set(credential === null ? "missing" : "invalid");
  }
  const problem = (await response.json().catch(() => null)) as { message?: string } | null;
  throw new ApiError(problem?.message ?? `${path} returned ${response.status}`, response.status);
}

/** Fetches all pages of the resources of one kind. */
export async function getResources<T>(kind: string): Promise<T[]> {
  const items: T[] = [];
  for (let query = ""; ;) {
    const page = await get<{ items: T[]; next: string | null }>(`/v1/resources/${kind}${query}`);
    items.push(...page.items);
    if (page.next === null) return items;
    query = `?after=${encodeURIComponent(page.next)}`;
  }
}
