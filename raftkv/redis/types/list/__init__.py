"""Lists. Begin with `value.py` and `commands.py`. `chunked_list.py` holds a long one."""
