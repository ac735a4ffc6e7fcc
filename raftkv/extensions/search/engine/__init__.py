"""One index on one member. Only a member with an index imports this package, which needs numpy.

view.py          what the server calls
index.py         adds and removes documents, and compacts segments
documents.py     reads the values of hashes and JSON documents
segment.py       a bounded number of rows, and its snapshot
key_order.py     the order of a segment's keys, which breaks ties
columns.py       one field of a segment
terms.py         the inverted index of a column
vectors.py       vector encodings and distances
quantization.py  int8 copies of vectors, which give lower bounds of distances
neighbors.py     KNN and vector ranges
search.py        one search from the request to the result
matching.py      evaluates a query in one segment
proximity.py     phrases, SLOP and INORDER
scoring.py       TF-IDF and BM25
ranking.py       the best rows of each segment, and their merge
sort_values.py   the values by which a search sorts
loading.py       the values of the hits
"""

from raftkv.portable.numpy_import import import_numpy

import_numpy()  # before the modules of this package import it without a check
