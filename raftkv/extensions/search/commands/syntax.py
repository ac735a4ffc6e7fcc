"""The arguments of the commands as COMMAND DOCS reports them, from which redis-cli makes its hints."""

from typing import Final

_FIELDS: Final = "fields=(field [AS name] type=(TAG|TEXT|NUMERIC|GEO|VECTOR) [option...])..."
_QUERY_OPTIONS: Final = """[params=(PARAMS count:integer (name value)...)] [SCORER scorer] [VERBATIM]
    [LANGUAGE language] [SLOP slop:integer] [INORDER] [infields=(INFIELDS count:integer field...)]
    [inkeys=(INKEYS count:integer id...)] [TIMEOUT milliseconds:integer] [DIALECT dialect:integer]"""
_LIMIT: Final = "[limit=(LIMIT offset:integer count:integer)]"

CREATE: Final = f"""index [ON type] [prefixes=(PREFIX count:integer prefix...)] [LANGUAGE language] [SCORE score:double]
    [FILTER expression] [TEMPORARY seconds:integer] [stopwords=(STOPWORDS count:integer word...)] SCHEMA {_FIELDS}"""
ALTER: Final = f"index SCHEMA ADD {_FIELDS}"
DROPINDEX: Final = "index [DD]"
SEARCH: Final = f"""index query [NOCONTENT] [WITHSCORES] [return=(RETURN count:integer (field [AS name])...)]
    [sortby=(SORTBY field [order=(ASC|DESC)])] {_LIMIT} [filter=(FILTER field min max)]
    [geofilter=(GEOFILTER field longitude:double latitude:double radius:double unit)] {_QUERY_OPTIONS}"""
AGGREGATE: Final = f"""index query [load=(LOAD count (field [AS name])...)] [ADDSCORES]
    [apply=(APPLY expression AS name)] [FILTER expression]
    [groupby=(GROUPBY count:integer property... [reduce=(REDUCE function count:integer argument... [AS name])]...)]
    [sortby=(SORTBY count:integer (property [order=(ASC|DESC)])... [MAX max:integer])] {_LIMIT}
    [cursor=(WITHCURSOR [COUNT count:integer] [MAXIDLE milliseconds:integer])] {_QUERY_OPTIONS}"""
CURSOR: Final = "action=(READ|DEL) index cursor:integer [MAXIDLE milliseconds:integer] [COUNT count:integer]"
