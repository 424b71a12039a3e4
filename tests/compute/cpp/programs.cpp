// CPU-bound C++ programs for `cargo xtask bench compute`. The output is that of ../src/main.rs.

#include <algorithm>
#include <chrono>
#include <cinttypes>
#include <cstdio>
#include <functional>
#include <map>
#include <memory>
#include <queue>
#include <sstream>
#include <string>
#include <unordered_map>
#include <vector>

namespace {

// Volatile, so that the compiler cannot evaluate the programs.
volatile uint32_t seed = 1;

struct Random {
    uint32_t state = seed;
    uint32_t operator()() { return (state = state * 1664525 + 1013904223) >> 8; }
};

// Inserts into and erases from a red-black tree.
uint64_t ordered_map() {
    Random random;
    std::map<uint32_t, uint32_t> counts;
    for (int round = 0; round < 60000; round++) {
        counts[random() % 4096]++;
        if (round % 3 == 0) counts.erase(random() % 4096);
    }

    uint64_t sum = 0;
    for (auto [key, count] : counts) sum = sum * 31 + key * count;
    return sum;
}

struct Node {
    virtual ~Node() = default;
    virtual uint32_t evaluate(uint32_t input) const = 0;
};

struct Input : Node {
    uint32_t evaluate(uint32_t input) const override { return input; }
};

template <class Operator> struct Binary : Node {
    std::unique_ptr<Node> left, right;
    Binary(std::unique_ptr<Node> left, std::unique_ptr<Node> right) : left(std::move(left)), right(std::move(right)) {}
    uint32_t evaluate(uint32_t input) const override { return Operator()(left->evaluate(input), right->evaluate(input + 1)); }
};

std::unique_ptr<Node> expression(int depth, Random &random) {
    if (depth == 0) return std::make_unique<Input>();

    auto left = expression(depth - 1, random);
    auto right = expression(depth - 1, random);
    if (random() % 2) return std::make_unique<Binary<std::plus<uint32_t>>>(std::move(left), std::move(right));
    return std::make_unique<Binary<std::bit_xor<uint32_t>>>(std::move(left), std::move(right));
}

// Evaluates a syntax tree through virtual calls.
uint64_t virtual_calls() {
    Random random;
    auto tree = expression(7, random);
    uint64_t sum = 0;
    for (uint32_t input = 0; input < 8000; input++) sum = sum * 31 + tree->evaluate(input);
    return sum;
}

// Writes and parses CSV with streams.
uint64_t streams() {
    Random random;
    std::stringstream text;
    for (int row = 0; row < 6000; row++) {
        uint32_t value = random();
        text << "meter-" << value % 50 << ',' << value << '\n';
    }

    uint64_t sum = 0;
    std::string name;
    for (uint32_t value; std::getline(text >> std::ws, name, ',') >> value;) sum = sum * 31 + name.size() + value;
    return sum;
}

// Counts words in a hash table.
uint64_t words() {
    Random random;
    std::unordered_map<std::string, uint32_t> counts;
    uint64_t sum = 0;
    for (int round = 0; round < 60000; round++) sum += ++counts["site/meter/" + std::to_string(random() % 3000)];
    return sum;
}

// Finds the shortest paths in a random graph with a binary heap.
uint64_t paths() {
    using Edge = std::pair<uint32_t, uint32_t>;
    Random random;
    std::vector<std::vector<Edge>> graph(16000);
    for (auto &edges : graph) {
        for (int count = 0; count < 6; count++) edges.push_back(Edge{random() % 100, random() % graph.size()});
    }

    std::vector<uint32_t> distances(graph.size(), UINT32_MAX);
    std::priority_queue<Edge, std::vector<Edge>, std::greater<>> queue;
    uint64_t sum = 0;
    for (queue.emplace(0, 0); !queue.empty();) {
        auto [distance, node] = queue.top();
        queue.pop();
        if (distances[node] != UINT32_MAX) continue;

        sum += distances[node] = distance;
        for (auto [length, next] : graph[node]) queue.emplace(distance + length, next);
    }
    return sum;
}

// Sorts records with a `std::function` as the comparison.
uint64_t stable_sort() {
    using Record = std::pair<uint32_t, uint32_t>;
    Random random;
    std::vector<Record> records;
    for (uint32_t index = 0; index < 40000; index++) records.emplace_back(random() % 5000, index);

    std::function<bool(const Record &, const Record &)> by_key = [](auto &a, auto &b) { return a.first < b.first; };
    std::stable_sort(records.begin(), records.end(), [&](auto &a, auto &b) { return by_key(a, b); });

    uint64_t sum = 0;
    for (auto &record : records) sum = sum * 31 + record.second;
    return sum;
}

void report(const char *name, uint64_t (*volatile program)()) {
    uint64_t checksum = 0;
    auto fastest = std::chrono::nanoseconds::max();
    for (int run = 0; run < 3; run++) {
        auto started = std::chrono::steady_clock::now();
        checksum = program();
        fastest = std::min<std::chrono::nanoseconds>(fastest, std::chrono::steady_clock::now() - started);
    }
    std::printf("%s %" PRIu64 " %" PRIu64 "\n", name, checksum, static_cast<uint64_t>(fastest.count()));
}

} // namespace

int main() {
    report("cpp-map", ordered_map);
    report("cpp-virtual", virtual_calls);
    report("cpp-streams", streams);
    report("cpp-words", words);
    report("cpp-paths", paths);
    report("cpp-sort", stable_sort);
}
