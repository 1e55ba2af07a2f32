"""Lets schemathesis 4.32 check answers with tuples.

That version rewrites `prefixItems` for JSON Schema draft 4, and then gives the result to a validator of draft 2020-12.
"""

from functools import partial

from schemathesis.specs.openapi.adapter import responses

responses.to_json_schema = partial(responses.to_json_schema, convert_prefix_items=False)
