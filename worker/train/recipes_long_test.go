//go:build long

package train_test

// allRecipeCases adds the costlier variants and wrong settings to TestRecipesMatchPyTorch.
const allRecipeCases = true
