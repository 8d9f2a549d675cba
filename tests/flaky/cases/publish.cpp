// The defect: the flag is published before the value.
#include <atomic>
#include <cassert>
#include <thread>

struct Slot {
    std::atomic<bool> is_ready{false};
    std::atomic<int> value{0};

    void publish() {
        is_ready = true;
        value = 42;
    }
};

int main() {
    Slot slot;
    std::thread writer(&Slot::publish, &slot);
    std::thread reader([&] {
        assert(!slot.is_ready || slot.value == 42);
    });
    writer.join();
    reader.join();
}
