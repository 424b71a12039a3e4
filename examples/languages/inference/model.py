"""Fits a linear autoencoder to simulated readings of a pump, and writes it to model.onnx.

Also writes readings.csv, with some faults, and reference.txt, with ONNX Runtime's score for each of those readings.
"""

import numpy as np
import onnx
import onnxruntime  # type: ignore[import-untyped]
from numpy.typing import NDArray
from onnx import TensorProto, helper, numpy_helper

Readings = NDArray[np.float32]


def simulate(random: np.random.Generator, count: int) -> Readings:
    """Returns rows of flow (l/min), pressure (bar), current (A) and temperature (°C), which all follow the load."""
    load = random.uniform(0.2, 1.0, (count, 1))
    noise = random.normal(0, [1.0, 0.03, 0.05, 0.3], (count, 4))
    return np.asarray([0, 1, 2, 30] + load * [120, 4, 8, 35] + noise, dtype=np.float32)


def fit(normal: Readings) -> onnx.ModelProto:
    """Returns a model that reduces a reading to its first principal component, and scores what is lost."""
    mean = normal.mean(axis=0)
    deviation = normal.std(axis=0)
    component = np.linalg.svd((normal - mean) / deviation, full_matrices=False).Vh[:1]
    constants = {"mean": mean, "deviation": deviation, "encoder": component.T, "decoder": component}

    nodes = [
        helper.make_node("Sub", ["reading", "mean"], ["centred"]),
        helper.make_node("Div", ["centred", "deviation"], ["scaled"]),
        helper.make_node("MatMul", ["scaled", "encoder"], ["code"]),
        helper.make_node("MatMul", ["code", "decoder"], ["decoded"]),
        helper.make_node("Sub", ["scaled", "decoded"], ["error"]),
        helper.make_node("Mul", ["error", "error"], ["squared"]),
        helper.make_node("ReduceMean", ["squared"], ["score"], axes=[1], keepdims=0),
    ]
    graph = helper.make_graph(
        nodes,
        "anomaly",
        [helper.make_tensor_value_info("reading", TensorProto.FLOAT, ["batch", 4])],
        [helper.make_tensor_value_info("score", TensorProto.FLOAT, ["batch"])],
        [numpy_helper.from_array(value, name) for name, value in constants.items()],
    )
    return helper.make_model(graph, ir_version=8, opset_imports=[helper.make_opsetid("", 17)])


def main() -> None:
    random = np.random.default_rng(1)
    onnx.save(fit(simulate(random, 1000)), "model.onnx")

    # In every tenth reading the bearing is hot.
    readings = simulate(random, 100)
    readings[9::10, 3] += 15
    np.savetxt("readings.csv", readings, fmt="%.9g", delimiter=",")

    (scores,) = onnxruntime.InferenceSession("model.onnx").run(None, {"reading": readings})
    np.savetxt("reference.txt", scores, fmt="%.9g")


if __name__ == "__main__":
    main()
