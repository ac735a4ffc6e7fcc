"""An extension that reserves stock in a hash, and never oversells.

raftkv dev --temp --extension examples.stock:stock
redis-cli -p 7001 HSET shop apples 5
redis-cli -p 7001 STOCK.RESERVE shop apples 2
"""

import raftkv

stock = raftkv.Extension("stock")


@stock.write
def reserve(db: raftkv.DatabaseHandle, key: bytes, item: bytes, count: int) -> int:
    """Takes items out of stock, and returns how many are left."""
    if count < 1:
        raise raftkv.Refused("count must be positive")
    available = int(db.call("HGET", key, item) or 0)
    if available < count:
        raise raftkv.Refused(f"SOLDOUT only {available} left")
    db.call("HSET", key, item, available - count)
    return available - count
