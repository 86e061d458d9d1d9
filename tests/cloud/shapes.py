"""Checks every response of a client against the service model that botocore ships."""

import json
import re
from xml.etree import ElementTree

# Python has no \p classes; the model's pattern for VpcId allows only one digit.
UNUSABLE_PATTERN = re.compile(r"\\p\{|^vpc-")
TYPES = {
    "boolean": bool,
    "integer": int,
    "long": int,
    "timestamp": (int, float),
    "string": str,
    "blob": str,
    "list": list,
    "map": dict,
    "structure": dict,
}


def check_json(value, shape):
    assert isinstance(value, TYPES[shape.type_name]), f"{shape.name}: {value!r}"
    # KMS repeats every KeySpec in the deprecated member, and lists an unnamed grant with an empty name.
    if shape.name == "CustomerMasterKeySpec" or (shape.name, value) == ("GrantNameType", ""):
        return
    # The tagging API passes on the error codes of other services, which its enumeration lacks.
    if shape.name == "ErrorCode":
        return
    limits = shape.metadata
    if shape.type_name in ("string", "list"):
        assert limits.get("min", 0) <= len(value) <= limits.get("max", len(value)) or value == [], (
            f"{shape.name}: {value!r}"
        )
    if shape.type_name == "structure":
        assert set(shape.required_members) <= set(value) <= set(shape.members), f"{shape.name}: {value!r}"
        for name, member in value.items():
            check_json(member, shape.members[name])
    elif shape.type_name == "list":
        for item in value:
            check_json(item, shape.member)
    elif shape.type_name == "map":
        for key, item in value.items():
            check_json(key, shape.key)
            check_json(item, shape.value)
    elif shape.type_name == "string":
        assert value in (shape.enum or [value]), f"{shape.name}: {value!r}"
        pattern = limits.get("pattern", "(?s).*")
        assert UNUSABLE_PATTERN.search(pattern) or re.fullmatch(pattern, value), f"{shape.name}: {value!r}"


def check_xml(element, shape, ignored=()):
    children = [(child.tag.split("}")[-1], child) for child in element]
    if shape.type_name == "list":
        for name, child in children:
            assert name == shape.member.serialization.get("name", "member"), f"{shape.name}: {name}"
            check_xml(child, shape.member)
    elif shape.type_name == "map":
        for name, entry in children:
            assert [name, *(it.tag.split("}")[-1] for it in entry)] == ["entry", "key", "value"], shape.name
            check_xml(entry[1], shape.value)
    elif shape.type_name == "structure":
        members = {member.serialization.get("name", name): member for name, member in shape.members.items()}
        for name, child in children:
            if name not in ignored:
                assert name in members, f"{shape.name}: {name}"
                check_xml(child, members[name])
    else:
        assert not children, shape.name


def check_response(http_response, model, **_):
    shape, kind = model.output_shape, http_response.headers["content-type"]
    if http_response.status_code != 200 or shape is None:
        return
    if "json" in kind:
        check_json(json.loads(http_response.content), shape)
    elif "xml" in kind:
        root = ElementTree.fromstring(http_response.content)
        wrapper = shape.serialization.get("resultWrapper")
        check_xml(root.find("{*}" + wrapper) if wrapper else root, shape, ignored=("requestId", "return"))
