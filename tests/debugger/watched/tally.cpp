#include <iostream>
#include <vector>

struct Tally {
    std::vector<int> seen;
    void add(int amount) {
        seen.push_back(amount);
        std::cout << seen.size() << std::endl;
    }
};

int main() {
    Tally tally;
    for (int amount; std::cin >> amount;) tally.add(amount);
}
