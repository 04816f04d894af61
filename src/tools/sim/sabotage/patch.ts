/** Restores what a sabotage has replaced. */
export type Undo = () => void;

/**
 * The type of a member, also of a private one; `unknown` if there is none. Declaration files omit
 * the types of private members, which is why src/tsconfig.json includes the sources of the core.
 */
type Member<T, Name extends string> = (T & Record<string, unknown>)[Name];

type Method<T, Name extends string> = Extract<Member<T, Name>, (...args: never[]) => unknown>;

/** Rejects a name that `T` does not have. */
type Existing<T, Name extends string> = unknown extends Member<T, Name> ? never : Name;

/** Replaces a method, also a private one. `self['field']` reads a private field with its type. */
export function wrap<T extends object, Name extends string>(
  prototype: T,
  name: Name & Existing<T, Name>,
  replacement: (
    original: Method<T, Name>,
    self: T,
    args: Parameters<Method<T, Name>>,
  ) => ReturnType<Method<T, Name>>,
): Undo {
  return redefine(prototype, name, 'value', replacement);
}

/** Replaces a getter, also a private one. */
export function wrapGetter<T extends object, Name extends string>(
  prototype: T,
  name: Name & Existing<T, Name>,
  replacement: (original: () => Member<T, Name>, self: T) => Member<T, Name>,
): Undo {
  return redefine(prototype, name, 'get', replacement);
}

/** Joins several replacements. They are undone in reverse order. */
export function together(...undos: readonly Undo[]): Undo {
  return () => undos.toReversed().forEach((undo) => undo());
}

/** Runs `action` with a replacement, and undoes that afterwards. */
export function during<Result>(undo: Undo, action: () => Result): Result {
  try {
    return action();
  } finally {
    undo();
  }
}

function redefine(
  prototype: object,
  name: string,
  kind: 'value' | 'get',
  replacement: (original: never, self: never, args: never) => unknown,
): Undo {
  const old = Object.getOwnPropertyDescriptor(prototype, name);
  const original: unknown = old?.[kind];
  if (old === undefined || typeof original !== 'function') {
    throw new Error(`bug: ${name} is not a ${kind === 'get' ? 'getter' : 'method'} of this class`);
  }
  function replaced(this: never, ...args: never): unknown {
    return replacement((original as () => unknown).bind(this) as never, this, args);
  }
  Object.defineProperty(prototype, name, { ...old, [kind]: replaced });
  return () => Object.defineProperty(prototype, name, old);
}
