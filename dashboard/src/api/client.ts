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

/** Characters that could hide or reorder the text around them. */
const INVISIBLE = /(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}\p{Default_Ignorable_Code_Point}]/gu;

function escapeInvisible(text: string): string {
  const escape = (unit: string) => `\\u${unit.charCodeAt(0).toString(16).padStart(4, "0")}`;
  return text.replace(INVISIBLE, (found) => found.split("").map(escape).join(""));
}

/** Parses a response, and turns the invisible characters of its strings and keys into text. */
async function readJson(response: Response): Promise<unknown> {
  // Matches whole escapes, so that an escaped backslash does not start another.
  const text = (await response.text()).replace(/(?:\\u.{4}|\\.|[^\t-~])+/g, (part) =>
    JSON.stringify(escapeInvisible(JSON.parse(`"${part}"`) as string)).slice(1, -1),
  );
  return JSON.parse(text);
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
  if (response.ok) return (await readJson(response)) as T;
  if (response.status === 401 && credential === sessionStorage.getItem(CREDENTIAL_KEY)) {
    sessionStorage.removeItem(CREDENTIAL_KEY);
    refusal.set(credential === null ? "missing" : "invalid");
  }
  const problem = (await readJson(response).catch(() => null)) as { message?: string } | null;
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
