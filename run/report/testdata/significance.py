"""Prints significance.csv, the reference for significance_test.go."""

import itertools

from scipy import stats

SAMPLES = [(0, 1), (0, 3), (3, 3), (0, 4), (4, 4), (6, 12), (11, 12), (24, 24), (0, 500), (6, 500)]
SAMPLES += [(4402, 10000), (4540, 10000), (45100, 100000), (38065, 50000), (980000, 1281167)]

print("correct,images,other_correct,other_images,p,low,high")
for (a, n), (b, m) in itertools.combinations_with_replacement(SAMPLES, 2):
    p = stats.fisher_exact([[a, n - a], [b, m - b]]).pvalue
    low, high = stats.binomtest(a, n).proportion_ci(method="exact")
    print(f"{a},{n},{b},{m},{p:.9g},{100 * low:.9g},{100 * high:.9g}")
