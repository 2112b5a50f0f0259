/** Reads the fields of errors and results. Their getters are foreign code, which can throw. */

import { isPromise } from "node:util/types";

const MAX_PROTOTYPES = 16;

/** Runs the field's getter, if it has one. */
export function get<Owner extends object, Name extends keyof Owner>(owner: Owner, name: Name): Owner[Name] {
  return handled(owner[name]);
}

/** Nobody awaits a promise that a getter returns, so its rejection would end the process. */
export function handled<Value>(value: Value): Value {
  // The `then` of a subclass can start further work.
  if (isObject(value) && isPromise(value))
    void Promise.prototype.then.call(value, undefined, () => undefined);
  return value;
}

/** Like `get`. A getter that throws hides no other field. */
export function field(owner: object, name: string): unknown {
  try {
    return get(owner as Record<string, unknown>, name);
  } catch {
    return undefined;
  }
}

/** Reads a field without its getter. It takes the backing field, such as `_body` for `body`. */
export function stored(owner: object, name: string): unknown {
  try {
    if (!(name in owner)) return undefined;
    const descriptor =
      Object.getOwnPropertyDescriptor(owner, name) ??
      first(prototypesOf(owner), (prototype) => Object.getOwnPropertyDescriptor(prototype, name));
    return (descriptor?.get ? Object.getOwnPropertyDescriptor(owner, `_${name}`) : descriptor)?.value;
  } catch {
    // The owner is a proxy.
    return undefined;
  }
}

/** The first value that `parse` accepts. Getters run only if it accepts no stored value. */
export function seek<Found>(
  owners: readonly object[],
  names: readonly string[],
  parse: (value: unknown, name: string) => Found | undefined,
): Found | undefined {
  let getters: [object, string][] | undefined;
  for (const owner of owners) {
    for (const name of names) {
      if (!(name in owner)) continue;
      const found = parse(stored(owner, name), name);
      if (found !== undefined) return found;
      (getters ??= []).push([owner, name]);
    }
  }
  return getters && first(getters, ([owner, name]) => parse(field(owner, name), name));
}

/** The prototypes of an object. The nearest comes first. */
export function prototypesOf(owner: object): object[] {
  const prototypes: object[] = [];
  let next = Reflect.getPrototypeOf(owner);
  for (; next && prototypes.length < MAX_PROTOTYPES; next = Reflect.getPrototypeOf(next))
    prototypes.push(next);
  return prototypes;
}

export function first<Item, Found>(
  items: readonly Item[],
  find: (item: Item) => Found | undefined,
): Found | undefined {
  for (const item of items) {
    const found = find(item);
    if (found !== undefined) return found;
  }
  return undefined;
}

export function isText(value: unknown): value is string {
  return typeof value === "string" && value !== "";
}

export function isObject(value: unknown): value is object {
  return typeof value === "object" && value !== null;
}

export function isError(value: unknown): boolean {
  return isObject(value) && (Error.isError(value) || value instanceof Error);
}

export function asObject(value: unknown): object | undefined {
  return isObject(value) ? value : undefined;
}

/** Gives an object a method of its own, which is not enumerable. A frozen object stays as it is. */
export function define(owner: object, name: PropertyKey, method: unknown): void {
  Reflect.defineProperty(owner, name, { value: method, writable: true, configurable: true });
}
