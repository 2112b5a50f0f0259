/** Names the types of an error. JavaScript has no qualified names. */

import { isText, prototypesOf, stored } from "../base/fields.js";

const NAME = /^[\w$.:-]{1,128}$/;
/** Each realm has its own built-in types, so names identify them. pg calls its errors `error`. */
const BUILT_IN =
  /^(?:Object|Array|DOMException|error|(?:Aggregate|Eval|Range|Reference|Suppressed|Syntax|System|Type|URI|Node)?Error)$/;

/** A name or a code has no spaces, and is no URL. Firebase has codes such as `auth/invalid-email`. */
const WORD = /^(?!.*\/\/)[\p{L}\p{N}_$.:/-]+$/u;

const classNames = new WeakMap<object, string[]>();

/** Whether a field such as `name` or `code` has what its name says, and no message. */
export function isWord(value: unknown): value is string {
  return isText(value) && value.length <= 128 && WORD.test(value);
}

/** The type that the error stands for, its stored name, its class, and the bases of that. */
export function typesOf(error: object, inner?: string): readonly string[] {
  if (isSpecific(inner)) return [inner, ...typesOf(error)];
  const [name, classes] = [stored(error, "name"), classesOf(error)];
  return isSpecific(name) && !classes.includes(name) ? [name, ...classes] : classes;
}

function classesOf(error: object): string[] {
  const prototype = Reflect.getPrototypeOf(error);
  if (!prototype) return [];
  let names = classNames.get(prototype);
  if (!names) {
    const classes = prototypesOf(error).map((each) => Object(stored(each, "constructor")) as object);
    names = classes.map((each) => stored(each, "name")).filter(isSpecific);
    classNames.set(prototype, names);
  }
  return names;
}

function isSpecific(name: unknown): name is string {
  return isText(name) && !BUILT_IN.test(name) && NAME.test(name);
}
