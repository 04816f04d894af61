// The public methods of a module and the types of their parameters, read with the compiler.
import {
  API,
  type Checker,
  type Signature,
  SignatureKind,
  type Symbol,
  SymbolFlags,
  type Type,
} from 'typescript/sync';

/** A function, or a method of an interface. */
export interface Method {
  /** Name of the interface; null for a function. */
  readonly owner: string | null;
  readonly name: string;
  readonly parameters: readonly Parameter[];
  /** Type of what it returns, as a declaration would write it. */
  readonly returns: string;
}

/** A parameter of a method, or a field of an object. */
export interface Parameter {
  readonly name: string;
  readonly isOptional: boolean;
  readonly type: ParameterType;
}

export interface ParameterType {
  /** As a declaration would write it. */
  readonly text: string;
  /** Type of the elements; null if it is no array. */
  readonly element: ParameterType | null;
  /** Null if it is no object that only has fields. */
  readonly fields: readonly Parameter[] | null;
}

/** Returns the functions that the module `file` exports, and the methods of its interfaces. */
export function publicMethods(file: string, project: string): Method[] {
  const api = new API();
  try {
    const opened = api.createSnapshot({ openProjects: [project] }).getConfiguredProject(project);
    const source = opened?.program.getSourceFile(file);
    const module = source && opened?.checker.getSymbolAtLocation(source);
    if (opened === undefined || module === undefined) throw new Error(`${file} cannot be read`);
    return new Reader(opened.checker).methodsOf(module);
  } finally {
    api.close();
  }
}

class Reader {
  constructor(private readonly checker: Checker) {}

  methodsOf(module: Symbol): Method[] {
    const { checker } = this;
    return checker.getExportsOfModule(module).flatMap((exported) => {
      const symbol =
        exported.flags & SymbolFlags.Alias ? checker.getAliasedSymbol(exported) : exported;
      if (symbol.flags & SymbolFlags.Function) return this.signatures(null, symbol);
      if (!(symbol.flags & SymbolFlags.Interface)) return [];
      return checker
        .getPropertiesOfType(checker.getDeclaredTypeOfSymbol(symbol))
        .filter((member) => ownerOf(member) === symbol.name)
        .flatMap((member) => this.signatures(symbol.name, member));
    });
  }

  private signatures(owner: string | null, symbol: Symbol): Method[] {
    const signatures = this.checker.getSignaturesOfType(this.typeOf(symbol), SignatureKind.Call);
    return signatures.map((signature) => ({
      owner,
      name: symbol.name,
      parameters: signature.getParameters().map((parameter) => this.parameter(parameter)),
      returns: this.returned(signature),
    }));
  }

  private returned(signature: Signature): string {
    const type = this.checker.getReturnTypeOfSignature(signature);
    return type === undefined ? 'void' : this.checker.typeToString(type);
  }

  private parameter(symbol: Symbol): Parameter {
    const declared = symbol.valueDeclaration?.resolve() as Partial<Declared> | undefined;
    const type = this.typeOf(symbol);
    const isOptional =
      (symbol.flags & SymbolFlags.Optional) !== 0 ||
      declared?.questionToken !== undefined ||
      declared?.initializer !== undefined;
    return { name: symbol.name, isOptional, type: this.described(type) };
  }

  private described(type: Type): ParameterType {
    const { checker } = this;
    const text = checker.typeToString(type);
    if (checker.isArrayType(type) && type.isTypeReference()) {
      const [element] = checker.getTypeArguments(type);
      if (element !== undefined) return { text, element: this.described(element), fields: null };
    }
    return { text, element: null, fields: this.fieldsOf(type) };
  }

  /** A union of objects has the fields of all of them, each as the first one declares it. */
  private fieldsOf(type: Type): Parameter[] | null {
    const { checker } = this;
    if (type.isUnionType()) {
      const parts = type.getTypes().map((one) => this.fieldsOf(one));
      if (parts.includes(null)) return null;
      const all = parts.flatMap((one) => one!).filter((one) => one.type.text !== 'never');
      return all.filter(({ name }, at) => all.findIndex((one) => one.name === name) === at);
    }
    const isObject = (one: Type): boolean =>
      one.isIntersectionType() ? one.getTypes().every(isObject) : one.isObjectType();
    if (!isObject(type)) return null;
    const properties = checker.getPropertiesOfType(type);
    // Neither a function nor an object with methods, such as a Date.
    const isRecord =
      checker.getSignaturesOfType(type, SignatureKind.Call).length === 0 &&
      properties.every(({ flags }) => (flags & SymbolFlags.Method) === 0);
    return isRecord ? properties.map((field) => this.parameter(field)) : null;
  }

  /** Without `undefined`, which optional fields have. */
  private typeOf(symbol: Symbol): Type {
    const type = this.checker.getTypeOfSymbol(symbol);
    if (type === undefined) throw new Error(`${symbol.name} has no type`);
    return this.checker.getNonNullableType(type) ?? type;
  }
}

interface Declared {
  readonly questionToken: object;
  readonly initializer: object;
}

/** Returns the interface that declares a member, so that inherited ones count once. */
function ownerOf(member: Symbol): string | undefined {
  const declared = member.valueDeclaration?.resolve() as
    { readonly parent?: { readonly name?: { readonly text: string } } } | undefined;
  return declared?.parent?.name?.text;
}
