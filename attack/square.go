package attack

import (
	"context"
	"math"
	"slices"

	torch "github.com/wangkuiyi/gotorch"

	"mp/ops"
)

// square is the Square attack (Andriushchenko et al., "Square Attack: a query-efficient black-box
// adversarial attack via random search", 2020). Each query perturbs a square at a random position
// and is kept if it reduces the margin. The attack uses logits but no gradients.
type square struct {
	ball            ball
	queries         int
	initialFraction float64 // fraction of the image area that the first squares cover
	goal            Goal
	earlyStop       bool
}

func newSquare(o Options) Attack { return squareFromOptions(o) }

func squareFromOptions(o Options) square {
	return square{ball: ball{o.Norm, o.Eps}, queries: o.Steps, initialFraction: .8, goal: o.Goal, earlyStop: o.EarlyStop}
}

func squareCost(o Options) Cost { return Cost{Forwards: 2 + o.Steps} }

// Perturb implements Attack.
func (a square) Perturb(ctx context.Context, s *ops.Scope, v Victim, b Batch) (Result, error) {
	return runOnBatch(ctx, s, v, b, a.goal, a.run)
}

// windowSize returns the width of the squares at a query. It follows the paper's schedule for
// 10,000 queries.
func (a square) windowSize(query int, imageSize int64) int64 {
	fraction := a.initialFraction
	for _, from := range []int{10, 50, 200, 500, 1000, 2000, 4000, 6000, 8000} {
		if query > from {
			fraction /= 2
		}
	}
	return max(int64(math.RoundToEven(math.Sqrt(fraction)*float64(imageSize))), 1)
}

// margins returns each sample's logit margin. It is 0 or less exactly if the sample is fooled.
func (bs *batchState) margins(logits [][]float64) []float64 {
	out := make([]float64, len(logits))
	for i, row := range logits {
		class := bs.labels[i]
		if bs.targets != nil {
			class = bs.targets[i]
		}
		out[i] = row[class] - maxOfOthers(row, class)
		if bs.targets != nil {
			out[i] = -out[i]
		}
		if out[i] == 0 && !bs.isFooled(i, row) {
			out[i] = math.SmallestNonzeroFloat64 // a tie that argmax resolves against the attack
		}
	}
	return out
}

// squareState is the state of the random search.
type squareState struct {
	square
	activeSet
	margin []float64 // at x
}

// run performs the random search and returns each sample's image of lowest margin.
func (a square) run(s *ops.Scope, bs *batchState) torch.Tensor {
	var result resultBuffer
	defer result.free()
	remaining := indexRange(len(bs.labels))
	if a.earlyStop {
		logits := bs.forward(s, bs.x)
		remaining = slices.DeleteFunc(remaining, func(i int) bool { return s.Err() == nil && bs.isFooled(i, logits[i]) })
	}
	if len(remaining) > 0 && s.Err() == nil {
		st := &squareState{square: a, activeSet: newActiveSet(s, bs, remaining, &result)}
		defer st.free()
		st.initialize(s)
		for query := 0; query+1 < a.queries && len(st.activeRows) > 0 && s.Err() == nil; query++ {
			d := s.Child()
			if a.ball.norm == Linf {
				st.evaluate(d, st.proposeSquares(d, query))
			} else {
				st.evaluate(d, st.proposeBumps(d, query))
			}
			d.Close()
		}
		result.store(s, bs, st.activeRows, st.active.restoreConfirmed(s, st.x.tensor))
	}
	return result.release(s, bs)
}

// initialize makes the first query: vertical stripes in l-infinity, and in l2 and l1 a grid of
// bumps, which are pairs of pyramids of opposite sign.
func (st *squareState) initialize(s *ops.Scope) {
	d := s.Child()
	defer d.Close()
	keys := deriveKeys(st.active.keys, streamStart, 0, 0)
	shape := st.active.x.Shape()
	st.margin = make([]float64, len(st.activeRows))
	for i := range st.margin {
		st.margin[i] = math.Inf(1)
	}
	st.x.set(d, st.active.x)
	if st.ball.norm != Linf {
		st.evaluate(d, st.initialGrid(d, keys))
		return
	}

	n, c, w := shape[0], shape[1], shape[3]
	signs := make([]float64, 0, n*c*w)
	for _, key := range keys {
		rng := generator{key: key}
		for range c * w {
			signs = append(signs, rng.sign()*st.ball.eps)
		}
	}
	stripes := d.To(ops.From(d, signs, n, c, 1, w), dtypeOf(st.active.x))
	st.evaluate(d, d.Clamp(d.Add(st.active.x, stripes), 0, 1))
}

// proposeSquares returns the candidate images of an l-infinity query. It adds 2 eps, with a random
// sign per channel, to one square of each image and projects the result onto the ball.
func (st *squareState) proposeSquares(s *ops.Scope, query int) torch.Tensor {
	shape := st.active.x.Shape()
	n := shape[0]
	c := shape[1]
	h := shape[2]
	w := shape[3]
	size := min(st.windowSize(query, min(h, w)), h, w)
	var top, left, signs []float64
	for _, key := range deriveKeys(st.active.keys, streamSquare, 0, query) {
		rng := generator{key: key}
		top = append(top, float64(rng.intn(int(h-size))))
		left = append(left, float64(rng.intn(int(w-size))))
		for range c {
			signs = append(signs, 2*st.ball.eps*rng.sign())
		}
	}
	rows := st.rangeMask(s, top, h, size, 2)
	columns := st.rangeMask(s, left, w, size, 3)
	delta := s.Mul(s.To(ops.From(s, signs, n, c, 1, 1), dtypeOf(st.active.x)), s.Mul(rows, columns))
	return st.ball.project(s, s.Add(st.x.tensor, delta), st.active.x)
}

// rangeMask returns a mask along dimension dim, which has the given size. For image i it is 1 in
// [from[i], from[i]+length) and 0 elsewhere.
func (st *squareState) rangeMask(s *ops.Scope, from []float64, size, length int64, dim int) torch.Tensor {
	v := make([]float64, 0, int64(len(from))*size)
	for _, f := range from {
		for i := range size {
			if i >= int64(f) && i < int64(f)+length {
				v = append(v, 1)
			} else {
				v = append(v, 0)
			}
		}
	}
	shape := []int64{int64(len(from)), 1, 1, 1}
	shape[dim] = size
	return s.To(ops.From(s, v, shape...), dtypeOf(st.active.x))
}

// evaluate queries the victim on the candidates x and accepts those with a lower margin. With
// earlyStop it removes fooled samples from the active set.
func (st *squareState) evaluate(s *ops.Scope, x torch.Tensor) {
	confirm := st.active.confirmFirst
	if st.earlyStop {
		confirm = st.active.confirm
	}
	logits := confirm(s, x, st.active.search(s, x))
	if s.Err() != nil {
		return
	}
	var better, finished, remaining []int
	for i, m := range st.active.margins(logits) {
		if m < st.margin[i] {
			better = append(better, i)
			st.margin[i] = m
		}
		if m <= 0 && st.earlyStop {
			finished = append(finished, i)
		} else {
			remaining = append(remaining, i)
		}
	}

	if len(better) == len(st.activeRows) {
		st.x.set(s, x)
	} else if len(better) > 0 {
		next := cloneTensor(s, st.x.tensor)
		s.PutRows(next, indexTensor(s, better), selectRows(s, x, better))
		st.x.set(s, next)
	}

	st.removeFooled(s, finished, remaining)
	st.margin = gather(st.margin, remaining)
}
