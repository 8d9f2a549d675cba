int weigh(int amount) {
    int weight = amount * 10;
    return weight;
}
