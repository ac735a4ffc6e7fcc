"""The query language, and the words of a text.

words.py     splits texts into words and values into tags
stems.py     the stems of words
patterns.py  which terms a query's word or tag stands for
tree.py      the nodes of a parsed query
grammar.py   the syntax, and the limits on a query's size
dialect_1.py the precedence of operators in dialect 1
literals.py  terms, numbers and parameters
schema.py    an index definition, arranged for lookups
parser.py    turns the syntax into nodes: parameters, field scopes, stop words, attributes
pace.py      cuts long work into slices
"""
