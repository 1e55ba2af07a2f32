"""Adapts schemathesis to answers with tuples, and to blank bodies."""

from functools import partial

import schemathesis
from schemathesis.specs.openapi.adapter import responses

# Version 4.32 rewrites `prefixItems` for JSON Schema draft 4, and then gives the result to a validator of draft 2020-12.
responses.to_json_schema = partial(responses.to_json_schema, convert_prefix_items=False)


@schemathesis.hook
def filter_case(context: schemathesis.HookContext, case: schemathesis.Case) -> bool:
    """Skips random bytes that are all white space. The gateway takes them as no body, since `echo` ends with a newline."""
    return not (isinstance(case.body, bytes) and case.body.isspace())
