"""Evaluates and explains CatBoost's symmetric trees with compiled loops over plain arrays.

The results equal CatBoost's exactly, because the float32 comparisons and the order of sums are the same.

The Shapley value of each split for each leaf is computed when the model is loaded, so explaining a row takes one lookup
per tree. This is exact SHAP, except in a tree that splits on one feature twice.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Any

import numpy as np
import numpy.typing as npt

from fraud.compiled import as_received, njit
from node.ledger.prefetch import prefetch_item

DEPTH_MAX = 16
LEAVES_MAX = 1 << 22  # limits the memory of the Shapley values, which a running sidecar computes
BLOCK_ROWS = 128  # rows that are scored together
TREES_AHEAD = 4  # how far ahead leaves are prefetched, since caches are cold between calls
_NUMBER_MAX = 1e30  # far above any leaf value or weight, and low enough that their products do not overflow
_LINE = 8  # leaves per cache line


class TreesError(Exception):
    """The model is damaged, or does not consist of symmetric trees over numeric features."""


@dataclass(frozen=True, slots=True)
class Trees:
    features_total: int
    depths: npt.NDArray[np.int64]  # (trees,)
    split_features: npt.NDArray[np.int64]  # (trees, deepest)
    borders: npt.NDArray[np.float32]  # (trees, deepest): a split is value > border
    nan_is_above: npt.NDArray[np.bool_]  # (features,): whether NaN counts as above every border
    leaf_offsets: npt.NDArray[np.int64]  # (trees,), into leaves
    leaves: npt.NDArray[np.float64]
    means: npt.NDArray[np.float64]  # (trees,): each tree's mean leaf value over the training rows
    shapley: npt.NDArray[np.float64]  # (leaves, deepest): each split's contribution to leaf minus mean
    scale: float
    bias: float

    def raw(self, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float64]:
        """Return the uncalibrated log-odds of each float32 row (n, features_total)."""
        out = np.empty(len(rows), dtype=np.float64)
        _evaluate(
            as_received(rows), self.depths, self.split_features, self.borders, self.nan_is_above, self.leaf_offsets,
            self.leaves, self.scale, self.bias, out,
        )  # fmt: skip
        return out

    def contributions(self, rows: npt.NDArray[np.float32]) -> npt.NDArray[np.float64]:
        """Return each feature's contribution to each row's log-odds, as (n, features_total)."""
        out = np.zeros((len(rows), self.features_total), dtype=np.float64)
        _explain(
            as_received(rows), self.depths, self.split_features, self.borders, self.nan_is_above, self.leaf_offsets,
            self.shapley, self.scale, out,
        )  # fmt: skip
        return out


def trees_from(
    *, depths: npt.NDArray[np.int64], split_features: npt.NDArray[np.int64], borders: npt.NDArray[np.float32],
    nan_is_above: npt.NDArray[np.bool_], leaves: npt.NDArray[np.float64], weights: npt.NDArray[np.float64],
    scale: float, bias: float,
) -> Trees:  # fmt: skip
    """Build Trees from the splits and the leaves of all trees, in order. Raises TreesError if they do not fit."""
    if depths.max() > DEPTH_MAX:
        raise TreesError(f"a tree is {depths.max()} deep, but at most {DEPTH_MAX} levels are supported")
    if len(leaves) > LEAVES_MAX:
        raise TreesError(f"has {len(leaves)} leaves, must have at most {LEAVES_MAX}")
    sizes = 1 << depths
    counts_fit = len(borders) == depths.sum() and len(leaves) == sizes.sum() and len(weights) in (0, len(leaves))
    if depths.min() < 0 or not counts_fit:
        raise TreesError("a tree's leaves do not fit its depth: only one number per leaf is supported")
    weights = weights if len(weights) else np.ones(len(leaves))
    if not (np.abs(np.concatenate([[scale, bias], leaves, weights])) < _NUMBER_MAX).all() or (weights < 0).any():
        raise TreesError("is damaged: a leaf's value or weight is not a usable number")
    is_split = np.arange(max(1, int(depths.max()))) < depths[:, None]
    features_by_level, borders_by_level = np.zeros(is_split.shape, np.int64), np.zeros(is_split.shape, np.float32)
    features_by_level[is_split], borders_by_level[is_split] = split_features, borders
    means, shapley = np.zeros(len(depths)), np.zeros((len(leaves), is_split.shape[1]))
    for depth in np.unique(depths).tolist():
        alike = np.repeat(depths == depth, sizes)
        means[depths == depth], shapley[alike, :depth] = _shapley(leaves[alike], weights[alike], depth)
    return Trees(
        features_total=len(nan_is_above),
        depths=depths,
        split_features=features_by_level,
        borders=borders_by_level,
        nan_is_above=nan_is_above,
        leaf_offsets=np.cumsum(sizes) - sizes,
        leaves=leaves,
        means=means,
        shapley=shapley,
        scale=scale,
        bias=bias,
    )


def _shapley(
    leaves: npt.NDArray[np.float64], weights: npt.NDArray[np.float64], depth: int
) -> tuple[npt.NDArray[np.float64], npt.NDArray[np.float64]]:
    """Return the means and Shapley values of trees that have the same depth.

    It uses Owen's integral: a split's gain when each other split is known with probability p, integrated over p. The
    integrand is a polynomial, so a few Gauss-Legendre points give it exactly. Leaves that no training row reached get a
    tiny weight, so that every mean is defined.
    """
    values, weights = leaves.reshape(-1, 1 << depth).T.copy(), weights.reshape(-1, 1 << depth).T + 1e-9
    shapley = np.zeros((depth, *values.shape))
    for point, point_weight in zip(*np.polynomial.legendre.leggauss(depth // 2 + 1), strict=True):
        chance, tables = (point + 1) / 2, values[None]  # the expected value, then the gain of each split so far
        for level in range(depth):  # CatBoost's root is the last split
            shape = (len(values) >> level + 1, 2, 1 << level, values.shape[1])
            covers, sides = weights.reshape(shape).sum(axis=2, keepdims=True), tables.reshape(-1, *shape)
            unknown = (sides * (covers / covers.sum(axis=1, keepdims=True))).sum(axis=2, keepdims=True)
            gains = sides - unknown
            tables = np.concatenate([unknown + chance * gains, gains[:1]])
        shapley += point_weight / 2 * tables[1:].reshape(shapley.shape)
    return np.average(values, axis=0, weights=weights), shapley.T.reshape(values.size, depth)


@njit
def _up(value: Any, border: Any, nan_is_above: Any) -> int:
    """Return 1 if the value takes a split's upper side, or else 0.

    It avoids a branch, which would often be mispredicted.
    """
    # Only NaN differs from itself.
    return np.int64(value > border) | (np.int64(nan_is_above) & np.int64(value != value))


@njit
def _evaluate(
    rows: Any, depths: Any, split_features: Any, borders: Any, nan_is_above: Any, leaf_offsets: Any, leaves: Any,
    scale: float, bias: float, out: Any,
) -> None:  # fmt: skip
    """Write each row's log-odds to `out`, processing the rows in blocks.

    A symmetric tree makes the same comparison for all rows, so a column-major block is compared eight rows at a time
    while the tree's leaves stay in cache. Blocks are padded to a multiple of eight, because a scalar remainder is
    slower.
    """
    columns = np.zeros((rows.shape[1], BLOCK_ROWS), np.float32)
    leaf = np.empty(BLOCK_ROWS, np.uint32)  # unsigned, to avoid the check for negative indexes
    total = np.empty(BLOCK_ROWS, np.float64)
    zero = np.uint32(0)
    for start in range(0, rows.shape[0], BLOCK_ROWS):
        size = min(BLOCK_ROWS, rows.shape[0] - start)
        width = (size + 7) // 8 * 8
        for i in range(size):
            for feature in range(rows.shape[1]):
                columns[feature, i] = rows[start + i, feature]
        total[:] = 0.0
        for t in range(depths.shape[0]):
            if start == 0 and t + TREES_AHEAD < depths.shape[0]:
                ahead = leaf_offsets[t + TREES_AHEAD]
                for item in range(ahead, ahead + (1 << depths[t + TREES_AHEAD]), _LINE):
                    prefetch_item(leaves, item)
            leaf[:width] = np.uint32(leaf_offsets[t])
            for level in range(depths[t]):
                feature, border, bit = split_features[t, level], borders[t, level], np.uint32(1 << level)
                column = columns[feature]
                if nan_is_above[feature]:
                    for i in range(width):
                        leaf[i] += zero if column[i] <= border else bit
                else:
                    for i in range(width):
                        leaf[i] += bit if column[i] > border else zero
            for i in range(width):
                total[i] += leaves[leaf[i]]
        for i in range(size):
            out[start + i] = total[i] * scale + bias


@njit
def _explain(
    rows: Any, depths: Any, split_features: Any, borders: Any, nan_is_above: Any, leaf_offsets: Any, shapley: Any,
    scale: float, out: Any,
) -> None:  # fmt: skip
    for t in range(depths.shape[0]):
        for i in range(rows.shape[0]):
            leaf = leaf_offsets[t]
            for level in range(depths[t]):
                feature = split_features[t, level]
                leaf += _up(rows[i, feature], borders[t, level], nan_is_above[feature]) << level
            for level in range(depths[t]):
                out[i, split_features[t, level]] += shapley[leaf, level] * scale
