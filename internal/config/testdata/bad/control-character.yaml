pools: {}
# [31m
