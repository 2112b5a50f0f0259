/**
 * Fails if the public API lacks something of a release: released-api.js FOLDER
 *
 * FOLDER has the declarations of both versions, in `released` and `current`. This script writes
 * assignments between them, and the compiler judges these. A released declaration X is copied as
 * `Old_X`, but the names inside it mean the current types. So each one is compared on its own, and
 * a new member of one type changes no other.
 */

import { readFileSync, writeFileSync } from "node:fs";
import { join } from "node:path";

import ts from "typescript";

/** The interfaces that programs write. They read the others. */
const INPUTS = /Options$|^(Policy|Logger|FailureDetails)$/;
/** New members of unions that programs read. Each needs an upgrade step in the changelog. */
const ANNOUNCED: Record<string, string> = { RejectionCause: '"unanswered"' };

type Declaration =
  ts.ClassDeclaration | ts.FunctionDeclaration | ts.InterfaceDeclaration | ts.TypeAliasDeclaration;

function main(folder: string): number {
  const file = join(folder, "check.ts");
  const lines = [...new Set(program(join(folder, "released")))].join("\n").split("\n");
  writeFileSync(file, lines.join("\n"));
  const options = { strict: true, exactOptionalPropertyTypes: true, skipLibCheck: true, types: ["node"] };
  const target = { target: ts.ScriptTarget.ES2023, module: ts.ModuleKind.Node16, lib: ["lib.es2023.d.ts"] };
  const problems = ts.getPreEmitDiagnostics(ts.createProgram([file], { ...options, ...target }));
  for (const { file, start, messageText } of problems) {
    if (file) console.log(lines[file.getLineAndCharacterOfPosition(start ?? 0).line]);
    console.log(`  ${ts.flattenDiagnosticMessageText(messageText, "\n  ")}`);
  }
  return problems.length > 0 ? 1 : 0;
}

function* program(released: string): Generator<string> {
  for (const exported of statements(released, "index.js")) {
    if (!ts.isExportDeclaration(exported)) throw new Error(`not supported: ${exported.getText()}`);
    const { elements } = exported.exportClause as ts.NamedExports;
    yield `import ${exported.isTypeOnly ? "type " : ""}{ ${texts(elements)} } from "./current/index.js";`;
    for (const statement of statements(released, (exported.moduleSpecifier as ts.StringLiteral).text)) {
      const text = statement.getText();
      if (ts.isImportDeclaration(statement) && text.includes('"node:')) yield text;
      if (!isDeclaration(statement)) continue;
      const name = statement.name?.text ?? "";
      const element = elements.find((each) => each.name.text === name);
      if (element) {
        // `#private` would make a class compatible only with itself.
        yield text.replace(new RegExp(`\\b${name}\\b`), `Old_${name}`).replace("#private;", "");
        yield* assignments(statement, name, !exported.isTypeOnly && !element.isTypeOnly);
      } else if (!text.startsWith("export") || isUnionOfLiterals(statement)) {
        // The package does not export it, but a public signature may name it.
        yield text;
      }
    }
  }
}

function* assignments(declaration: Declaration, name: string, isValue: boolean): Generator<string> {
  if (isValue) yield assignable(`typeof ${name}`, `typeof Old_${name}`);
  if (ts.isFunctionDeclaration(declaration)) {
    yield* parameters(declaration, `Parameters<typeof Old_${name}>`, `Parameters<typeof ${name}>`);
    return;
  }
  const generics = declaration.typeParameters;
  const scope = generics ? `<${texts(generics)}>` : "";
  const now = generics ? `${name}<${texts(generics.map((each) => each.name))}>` : name;
  const old = `Old_${now}`;
  if (INPUTS.test(name) || ts.isTypeAliasDeclaration(declaration)) yield assignable(old, now, scope);
  if (!INPUTS.test(name)) yield assignable(now, `${old} | ${ANNOUNCED[name] ?? "never"}`, scope);
  yield assignable(`keyof ${old}`, `keyof ${now}`, scope);
  if (!ts.isClassDeclaration(declaration)) return;
  for (const member of declaration.members) {
    if (ts.isConstructorDeclaration(member) && isValue) {
      const of = (owner: string): string => `ConstructorParameters<typeof ${owner}>`;
      yield* parameters(member, of(old), of(now), scope);
    } else if (ts.isMethodDeclaration(member)) {
      const isStatic = member.getText().startsWith("static ");
      const of = (owner: string): string => `Parameters<(${owner})["${member.name.getText()}"]>`;
      if (isStatic) yield* parameters(member, of(`typeof Old_${name}`), of(`typeof ${name}`));
      else yield* parameters(member, of(old), of(now), scope);
    }
  }
}

/** The assignment of a whole function would accept lost parameters and lost options. */
function* parameters(of: ts.SignatureDeclaration, old: string, now: string, scope = ""): Generator<string> {
  yield assignable(old, now, scope);
  for (const [index, { type }] of of.parameters.entries()) {
    const keys = (list: string): string => `keyof NonNullable<${list}[${index}]>`;
    if (type && ts.isTypeLiteralNode(type)) yield assignable(keys(old), keys(now), scope);
  }
}

function assignable(from: string, to: string, scope = ""): string {
  return `void (${scope}(value: ${from}): ${to} => value);`;
}

function statements(folder: string, module: string): readonly ts.Statement[] {
  const file = join(folder, module.replace(/\.js$/, ".d.ts"));
  return ts.createSourceFile(file, readFileSync(file, "utf8"), ts.ScriptTarget.Latest, true).statements;
}

function isDeclaration(node: ts.Node): node is Declaration {
  return (
    ts.isClassDeclaration(node) ||
    ts.isFunctionDeclaration(node) ||
    ts.isInterfaceDeclaration(node) ||
    ts.isTypeAliasDeclaration(node)
  );
}

function isUnionOfLiterals(node: ts.Node): boolean {
  return (
    ts.isTypeAliasDeclaration(node) &&
    ts.isUnionTypeNode(node.type) &&
    node.type.types.every(ts.isLiteralTypeNode)
  );
}

function texts(nodes: readonly ts.Node[]): string {
  return nodes.map((node) => node.getText()).join(", ");
}

process.exitCode = main(process.argv[2] ?? "");
