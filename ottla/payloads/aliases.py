"""Resolves the aliases that the statement `type` makes."""

from typing import Annotated, Any, TypeAliasType, TypeVar, get_args, get_origin


def unaliased(annotation: Any) -> Any:
    """Return the annotation as it is written without an alias. Raises NameError.

    Aliases in its arguments stay, because they may be recursive.
    """
    origin, arguments = get_origin(annotation), get_args(annotation)
    if origin is Annotated:
        return Annotated[unaliased(arguments[0]), *arguments[1:]]
    if isinstance(annotation, TypeAliasType):
        return unaliased(annotation.__value__)
    if not isinstance(origin, TypeAliasType):
        return annotation
    value, given = origin.__value__, dict(zip(origin.__type_params__, arguments, strict=False))
    if isinstance(value, TypeVar):
        return unaliased(given.get(value, value))
    variables = getattr(value, "__parameters__", ())
    return unaliased(value[*(given.get(each, each) for each in variables)] if variables else value)
