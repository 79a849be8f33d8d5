pools: { fn: {} }
# one lineand half of another
