"""Fails if the public API lacks something of a release: released_api.py RELEASED_SRC CURRENT_SRC

Griffe compares names, parameters, defaults and base classes. It ignores annotations, so this script
compares those: a parameter may accept more types, and a result may have fewer.
"""

import ast
import sys
from collections.abc import Iterator
from typing import Any

import griffe

Member = griffe.Object | griffe.Alias
Annotation = str | griffe.Expr | None
# The changelog has the step for each of these.
ANNOUNCED = {
    "brama._client.Client.circuit: Parameter default was changed: "
    "[keyword-only] follow_deployment: bool = False"
}


class TupleAssignments(griffe.Extension):
    """Lets Griffe see the attributes in `self.a, self.b = a, b`."""

    def on_attribute_node(self, *, node: Any, agent: Any, **_: Any) -> None:
        if isinstance(node, ast.Assign) and isinstance(node.targets[0], ast.Tuple):
            for target in node.targets[0].elts:
                agent.handle_attribute(ast.copy_location(ast.Assign([target], node.value), node))


def main(released: str, current: str) -> int:
    old, new = load(released), load(current)
    # The values of attributes are the version, and expressions in constructors.
    problems = [
        f"{breakage.obj.path}: {breakage.kind.value}: {breakage.old_value}"
        for breakage in griffe.find_breaking_changes(old, new)
        if breakage.kind is not griffe.BreakageKind.ATTRIBUTE_CHANGED_VALUE
    ]
    problems = [problem for problem in (*problems, *changed_types(old, new)) if problem not in ANNOUNCED]
    for problem in problems:
        print(problem)
    return int(bool(problems))


def load(folder: str) -> Member:
    extensions = griffe.load_extensions(TupleAssignments())
    return griffe.load("brama", search_paths=[folder], extensions=extensions, try_relative_path=False)


def changed_types(old: Member, new: Member) -> Iterator[str]:
    for name, member in old.members.items():
        if not member.is_public or name not in new.members:
            continue
        was, now = (
            each.final_target if isinstance(each, griffe.Alias) else each for each in (member, new[name])
        )
        if isinstance(was, griffe.Function) and isinstance(now, griffe.Function):
            if ("async" in was.labels) != ("async" in now.labels):
                yield f"{member.path}: only one version is async"
            for parameter in was.parameters:
                if parameter.name in now.parameters:
                    accepted = now.parameters[parameter.name].annotation
                    if lost := alternatives(parameter.annotation, was) - alternatives(accepted, now):
                        yield f"{member.path}({parameter.name}): no longer accepts {sorted(lost)}"
            if added := alternatives(now.returns, now) - alternatives(was.returns, was):
                yield f"{member.path}: now returns {sorted(added)}"
        elif isinstance(was, griffe.Attribute) and isinstance(now, griffe.Attribute):
            # Programs only write a policy, so its constructor has the types that matter.
            added = alternatives(now.annotation, now) - alternatives(was.annotation, was)
            if added and was.annotation and old.name != "Policy":
                yield f"{member.path}: can now be {sorted(added)}"
        else:
            yield from changed_types(member, new[name])


def alternatives(annotation: Annotation, owner: griffe.Object) -> set[str]:
    """The members of a union or a `Literal`, with the package's type aliases expanded."""
    if isinstance(annotation, griffe.ExprBinOp):
        return alternatives(annotation.left, owner) | alternatives(annotation.right, owner)
    if isinstance(annotation, griffe.ExprSubscript) and str(annotation.left) == "Literal":
        values = annotation.slice
        return set(map(str, values.elements if isinstance(values, griffe.ExprTuple) else [values]))
    # A type variable counts as its bound, in both of its syntaxes.
    if isinstance(annotation, griffe.ExprCall) and str(annotation.function) == "TypeVar":
        keywords = (each for each in annotation.arguments if isinstance(each, griffe.ExprKeyword))
        return alternatives(next((each.value for each in keywords if each.name == "bound"), None), owner)
    if isinstance(annotation, griffe.ExprName) and annotation.name in owner.type_parameters:
        return alternatives(owner.type_parameters[annotation.name].bound, owner)
    if isinstance(annotation, griffe.ExprName) and annotation.canonical_path.startswith("brama."):
        named = owner.modules_collection[annotation.canonical_path]
        if named.is_attribute:
            return alternatives(named.value, owner)
    return {str(annotation)}


if __name__ == "__main__":
    sys.exit(main(*sys.argv[1:]))
