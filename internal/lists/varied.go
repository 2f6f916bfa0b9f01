package lists

import "slices"

// ChooseVaried returns n of the items, or all if there are fewer, in their order. It takes as few of each class as it
// can, and spaces them evenly, so that a list that is sorted by class is not represented by its start.
func ChooseVaried[T any, C comparable](items []T, n int, classOf func(T) C) []T {
	var rounds [][]int // rounds[k] has the index of each class's item k
	counts := map[C]int{}
	for i, item := range items {
		k := counts[classOf(item)]
		counts[classOf(item)]++
		if k == len(rounds) {
			rounds = append(rounds, nil)
		}
		rounds[k] = append(rounds[k], i)
	}

	var chosen []int
	for _, round := range rounds {
		taken := min(n-len(chosen), len(round))
		for k := range taken {
			chosen = append(chosen, round[k*len(round)/taken])
		}
	}
	slices.Sort(chosen)
	return Map(chosen, func(i int) T { return items[i] })
}
