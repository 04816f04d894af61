// The public methods of a module and the types of their parameters, read with the compiler.
import {
  API,
  type Checker,
  ModifierFlags,
  type Signature,
  SignatureKind,
  type Symbol,
  SymbolFlags,
  type Type,
} from 'typescript/unstable/sync';

/** A function, or a method of a class. */
export interface Method {
  /** Name of the class; null for a function. */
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

/** What the module `file` exports, without types and constants. */
export function publicMethods(file: string, project: string): Method[] {
  const api = new API();
  try {
    const opened = api.updateSnapshot({ openProjects: [project] }).getProject(project);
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
      if (!(symbol.flags & SymbolFlags.Class)) return [];
      return (
        checker
          .getPropertiesOfType(checker.getDeclaredTypeOfSymbol(symbol))
          .filter((member) => !(modifiersOf(member) & ModifierFlags.NonPublicAccessibilityModifier))
          // Names such as Symbol.asyncDispose are no text.
          .filter(({ name }) => !name.startsWith('__@'))
          .flatMap((member) => this.signatures(symbol.name, member))
      );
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
    // `...given: [options?: …]` stands for one optional parameter.
    if (declared?.dotDotDotToken !== undefined && type.isTypeReference()) {
      const [only = type] = this.checker.getTypeArguments(type);
      const options = this.described(this.checker.getNonNullableType(only) ?? only);
      return { name: 'options', isOptional: true, type: options };
    }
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
    const properties = checker.getPropertiesOfType(type);
    // Neither a function nor an object with methods, such as a Date.
    const isRecord =
      type.isObjectType() &&
      checker.getSignaturesOfType(type, SignatureKind.Call).length === 0 &&
      properties.every(({ flags }) => (flags & SymbolFlags.Method) === 0);
    const fields = isRecord ? properties.map((field) => this.parameter(field)) : null;
    return { text, element: null, fields };
  }

  /** Without `undefined`, which optional fields have. */
  private typeOf(symbol: Symbol): Type {
    const type = this.checker.getTypeOfSymbol(symbol);
    if (type === undefined) throw new Error(`${symbol.name} has no type`);
    return this.checker.getNonNullableType(type) ?? type;
  }
}

interface Declared {
  readonly dotDotDotToken: object;
  readonly questionToken: object;
  readonly initializer: object;
}

function modifiersOf(member: Symbol): ModifierFlags {
  const declared = member.valueDeclaration?.resolve() as
    { readonly modifierFlags?: ModifierFlags } | undefined;
  return declared?.modifierFlags ?? ModifierFlags.None;
}
